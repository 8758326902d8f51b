// Package fault makes nodes, networks and processes of a cluster fail, for the end-to-end tests. It
// doesn't depend on Rollcall.
package fault

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// Injector injects faults and repairs them. Every method returns when the change is complete.
type Injector interface {
	// RunOnNode runs a command as root on a node, and returns its output. The command sees the processes of
	// all containers.
	RunOnNode(ctx context.Context, node string, command ...string) (string, error)
	// CommandOutsideNodes returns a command that will run in the nodes' network, but on none of the nodes.
	CommandOutsideNodes(ctx context.Context, command ...string) *exec.Cmd
	// CommandInNodeNetwork returns a command that will run a program of this machine in a node's network namespace.
	CommandInNodeNetwork(ctx context.Context, node string, command ...string) (*exec.Cmd, error)
	// Freeze suspends all processes of a node. Its kernel still answers. Thaw lets them continue.
	Freeze(ctx context.Context, node string) error
	Thaw(ctx context.Context, node string) error
	// PowerOff stops a node without a shutdown. PowerOn starts it again.
	PowerOff(ctx context.Context, node string) error
	PowerOn(ctx context.Context, node string) error
	// DisconnectNetwork disconnects a running node from the network. ReconnectNetwork connects it again.
	DisconnectNetwork(ctx context.Context, node string) error
	ReconnectNetwork(ctx context.Context, node string) error
	// Partition blocks traffic between a node and the other nodes, but not the control plane. HealPartitions
	// undoes every Partition.
	Partition(ctx context.Context, node string) error
	HealPartitions(ctx context.Context) error
	// SetPacketLoss drops the given percentage of the packets to a node. 0 ends the loss.
	SetPacketLoss(ctx context.Context, node string, percent int) error
	// PauseAPIServer suspends the process of the Kubernetes API server. Its connections stay open. ResumeAPIServer
	// lets it continue.
	PauseAPIServer(ctx context.Context) error
	ResumeAPIServer(ctx context.Context) error
}

// listPIDsScript is a shell command that prints the process IDs of the container $1.
const listPIDsScript = `grep -ls "$1" /proc/[0-9]*/cgroup | cut -d/ -f3`

// Signal sends a signal, such as STOP or KILL, to all processes of a container.
func Signal(ctx context.Context, f Injector, node, container, signal string) error {
	out, err := f.RunOnNode(ctx, node, "sh", "-c", `p=$(`+listPIDsScript+`); [ -n "$p" ] && kill -"$2" $p`, "sh", container, signal)
	if err != nil {
		return fmt.Errorf("signal %s to container %s on %s: %w: %s", signal, container, node, err, out)
	}
	return nil
}

// SignalProcess sends a signal to one process of a container. pid is the ID that the process has in the container.
func SignalProcess(ctx context.Context, f Injector, node, container, pid, signal string) error {
	out, err := f.RunOnNode(ctx, node, "sh", "-c", `for p in $(`+listPIDsScript+`); do
	if grep -qs "^NSpid:.*[[:space:]]$2\$" "/proc/$p/status"; then kill -"$3" "$p"; exit; fi
done
echo "no such process"; exit 1`, "sh", container, pid, signal)
	if err != nil {
		return fmt.Errorf("signal %s to process %s of container %s on %s: %w: %s", signal, pid, container, node, err, out)
	}
	return nil
}

// Pause suspends all processes of a container for the given time, like a long pause of a garbage
// collector. The processes resume even if ctx ends before that.
func Pause(ctx context.Context, f Injector, node, container string, duration time.Duration) error {
	out, err := f.RunOnNode(context.WithoutCancel(ctx), node, "sh", "-c", `p=$(`+listPIDsScript+`); [ -n "$p" ] || exit 1
kill -STOP $p; sleep "$2"; kill -CONT $p`, "sh", container, fmt.Sprint(duration.Seconds()))
	if err != nil {
		return fmt.Errorf("pausing container %s on %s: %w: %s", container, node, err, strings.TrimSpace(out))
	}
	return nil
}

// cpuQuotaScript is a shell script that limits the container $1 to $2 microseconds of CPU time per second. 0
// removes the limit. It supports cgroups v1 and v2.
const cpuQuotaScript = `p=$(` + listPIDsScript + ` | head -1); [ -n "$p" ] || exit 1
g=$(sed -n 's/^0:://p' "/proc/$p/cgroup")
if [ -w "/sys/fs/cgroup$g/cpu.max" ]; then
	[ "$2" = 0 ] && echo "max 100000" >"/sys/fs/cgroup$g/cpu.max" || echo "$2 1000000" >"/sys/fs/cgroup$g/cpu.max"
	exit
fi
g=/sys/fs/cgroup/cpu$(sed -nE 's/^[0-9]+:([a-z,]*,)?cpu(,[a-z,]*)?://p' "/proc/$p/cgroup")
if [ "$2" = 0 ]; then
	echo -1 >"$g/cpu.cfs_quota_us" && echo 100000 >"$g/cpu.cfs_period_us"
else
	echo 1000000 >"$g/cpu.cfs_period_us" && echo "$2" >"$g/cpu.cfs_quota_us"
fi`

// SetCPUQuota limits the CPU time of a container, in microseconds per second. 0 removes the limit.
func SetCPUQuota(ctx context.Context, f Injector, node, container string, microseconds int) error {
	out, err := f.RunOnNode(ctx, node, "sh", "-c", cpuQuotaScript, "sh", container, fmt.Sprint(microseconds))
	if err != nil {
		return fmt.Errorf("quota of container %s on %s: %w: %s", container, node, err, strings.TrimSpace(out))
	}
	return nil
}
