package fault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// LabEnvVar is the environment variable with the path of the lab, a program that runs a test cluster and
// injects faults into it. The default is hack/lab/lab. The value "none"
// disables fault injection.
const LabEnvVar = "ROLLCALL_LAB"

// ErrNoLab means that no program is available to inject faults into this cluster.
var ErrNoLab = errors.New("can't make faults")

const labCommandTimeout = 2 * time.Minute

// Lab implements Injector with a program that runs a test cluster. The documentation of package e2e
// describes the program's commands.
type Lab struct {
	binaryPath string
	stateDir   string // the directory in which the program keeps its files
}

// FindLab returns the Lab that runs the cluster of the given kubeconfig. If there is no such Lab, the error
// wraps ErrNoLab. root is the repository's directory.
func FindLab(ctx context.Context, root, kubeconfig string) (*Lab, error) {
	program := os.Getenv(LabEnvVar)
	switch program {
	case "none":
		return nil, fmt.Errorf("%w: %s is none", ErrNoLab, LabEnvVar)
	case "":
		program = filepath.Join(root, "hack", "lab", "lab")
	}
	l := &Lab{binaryPath: program}
	out, err := l.output(ctx, "env")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoLab, err)
	}
	for word := range strings.FieldsSeq(out) {
		if config, ok := strings.CutPrefix(word, "KUBECONFIG="); ok {
			if !isSameFile(config, kubeconfig) {
				return nil, fmt.Errorf("%w: the lab runs the cluster of %s, but KUBECONFIG is %s", ErrNoLab, config, kubeconfig)
			}
			l.stateDir = filepath.Dir(config)
			return l, nil
		}
	}
	return nil, fmt.Errorf("%w: the output of `%s env` has no KUBECONFIG", ErrNoLab, program)
}

func isSameFile(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}

func (l *Lab) output(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, labCommandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, l.binaryPath, args...)
	// The program can leave processes in the background that keep its output open. So wait only until
	// the program has ended, and not until the output is closed.
	cmd.WaitDelay = time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return out.String(), fmt.Errorf("lab %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(out.String()))
	}
	return out.String(), nil
}

func (l *Lab) runCommand(ctx context.Context, args ...string) error {
	_, err := l.output(ctx, args...)
	return err
}

// RunOnNode implements Injector.
func (l *Lab) RunOnNode(ctx context.Context, node string, command ...string) (string, error) {
	return l.output(ctx, append([]string{"on", node}, command...)...)
}

// PathOnNode returns the path at which this process finds a file of a node.
func (l *Lab) PathOnNode(node, path string) (string, error) {
	return l.procPath(node, filepath.Join("root", path))
}

// procPath returns the path of a file in /proc that belongs to a node's first process.
func (l *Lab) procPath(node, file string) (string, error) {
	pid, err := os.ReadFile(filepath.Join(l.stateDir, "nodes", node, "init.pid"))
	if err != nil {
		return "", fmt.Errorf("finding %s: %w", node, err)
	}
	return filepath.Join("/proc", strings.TrimSpace(string(pid)), file), nil
}

// CommandInNodeNetwork implements Injector.
func (l *Lab) CommandInNodeNetwork(ctx context.Context, node string, command ...string) (*exec.Cmd, error) {
	namespace, err := l.procPath(node, "ns/net")
	if err != nil {
		return nil, err
	}
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + namespace, "--"}, command...)...), nil
}

// CommandOutsideNodes implements Injector.
func (l *Lab) CommandOutsideNodes(ctx context.Context, command ...string) *exec.Cmd {
	return exec.CommandContext(ctx, l.binaryPath, append([]string{"run"}, command...)...)
}

// PowerOff implements Injector.
func (l *Lab) PowerOff(ctx context.Context, node string) error {
	return l.runCommand(ctx, "kill", node)
}

// PowerOn implements Injector.
func (l *Lab) PowerOn(ctx context.Context, node string) error {
	return l.runCommand(ctx, "start", node)
}

// DisconnectNetwork implements Injector.
func (l *Lab) DisconnectNetwork(ctx context.Context, node string) error {
	return l.runCommand(ctx, "cut", node)
}

// ReconnectNetwork implements Injector.
func (l *Lab) ReconnectNetwork(ctx context.Context, node string) error {
	return l.runCommand(ctx, "heal", node)
}

// Partition implements Injector.
func (l *Lab) Partition(ctx context.Context, node string) error {
	return l.runCommand(ctx, "split", node)
}

// HealPartitions implements Injector.
func (l *Lab) HealPartitions(ctx context.Context) error { return l.runCommand(ctx, "join") }

// SetPacketLoss implements Injector.
func (l *Lab) SetPacketLoss(ctx context.Context, node string, percent int) error {
	return l.runCommand(ctx, "lose", node, strconv.Itoa(percent))
}

// PauseAPIServer implements Injector.
func (l *Lab) PauseAPIServer(context.Context) error { return l.signalAPIServer(stopProcess) }

// ResumeAPIServer implements Injector.
func (l *Lab) ResumeAPIServer(context.Context) error { return l.signalAPIServer(resumeProcess) }

// signalAPIServer sends a signal to the API server. The lab stores its process ID in a file.
func (l *Lab) signalAPIServer(signal func(*os.Process) error) error {
	text, err := os.ReadFile(filepath.Join(l.stateDir, "run", "apiserver.pid"))
	if err != nil {
		return fmt.Errorf("finding the API server: %w", err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return fmt.Errorf("finding the API server: %w", err)
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		return fmt.Errorf("finding the API server: %w", err)
	}
	if err := signal(p); err != nil {
		return fmt.Errorf("signalling the API server: %w", err)
	}
	return nil
}
