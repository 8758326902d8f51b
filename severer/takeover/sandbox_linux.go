package takeover

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ErrNoSandbox means that the pod's network may end as soon as its containers have exited.
var ErrNoSandbox = errors.New("the pod has no pause container of containerd")

// Sandbox is the process of a pod's pause container. The zero value stands for a pod without one.
//
// After a pod's containers have exited, containerd kills this process, waits for it, and only then removes the pod's
// network. CRI-O removes the network first.
type Sandbox struct {
	procDir   string
	namespace uint64
	process   int
}

// FindSandbox returns the Sandbox of the network namespace with the given inode. procDir is the node's /proc.
func FindSandbox(procDir string, namespace uint64) (oldest Sandbox) {
	var earliest uint64
	for _, id := range numbersIn(procDir) {
		s := Sandbox{procDir, namespace, id}
		// A container of the pod may run the same program, but starts later.
		if startedAt, isSandbox := s.inspect(); isSandbox && (oldest.process == 0 || startedAt < earliest) {
			oldest, earliest = s, startedAt
		}
	}
	return oldest
}

func (s Sandbox) inspect() (startedAt uint64, isSandbox bool) {
	if s.process == 0 || inodeOf(fmt.Sprint(s.procDir, "/", s.process, "/ns/net"), "net") != s.namespace {
		return 0, false
	}
	stat := readProcess(s.procDir, s.process, procfs.Proc.Stat)
	parent := readProcess(s.procDir, stat.PPID, procfs.Proc.CmdLine)
	// Docker uses the same shim, but with another namespace of containerd.
	isOfContainerd := slices.Contains(parent, "k8s.io") && strings.HasPrefix(path.Base(parent[0]), "containerd-shim")
	return stat.Starttime, stat.Comm == "pause" && isOfContainerd
}

// AwaitKill returns when containerd has begun to remove the pod, or ctx has ended.
func (s Sandbox) AwaitKill(ctx context.Context) {
	if _, isRunning := s.inspect(); !isRunning {
		return
	}
	if lifetime, err := LifetimeOf(ctx, s.process); err == nil {
		<-lifetime.Done()
	}
}

// Keep keeps the pod's network until release is called, or the calling process ends. It doesn't affect the pod's other
// containers, or their restarts.
//
// It attaches with ptrace. The process can still be killed, but its parent learns of that only after the tracer has
// gone: see "Real parent" in ptrace(2).
func (s Sandbox) Keep() (release func(), err error) {
	if _, isSandbox := s.inspect(); !isSandbox {
		return nil, ErrNoSandbox
	}
	seized, released := make(chan error, 1), make(chan struct{})
	var tracer sync.WaitGroup
	tracer.Go(func() {
		_ = runAsTracer(func() error { // seized has the only error
			seized <- unix.PtraceSeize(s.process)
			<-released
			return nil
		})
	})
	release = func() {
		close(released)
		tracer.Wait()
	}
	if err := <-seized; err != nil {
		release()
		return nil, fmt.Errorf("attach to the pod's pause container: %w", err)
	}
	return release, nil
}
