package fault

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Freeze implements Injector.
func (l *Lab) Freeze(_ context.Context, node string) error {
	// Signal twice, because a process can start a child between the first search and its signal.
	return errors.Join(l.signalNode(node, stopProcess), l.signalNode(node, stopProcess))
}

// Thaw implements Injector.
func (l *Lab) Thaw(_ context.Context, node string) error { return l.signalNode(node, resumeProcess) }

// signalNode sends a signal to all descendants of a node's init process. The init process itself is skipped,
// because it only reaps children.
func (l *Lab) signalNode(node string, signal func(*os.Process) error) error {
	first, err := l.nodeInitPID(node)
	if err != nil {
		return fmt.Errorf("finding the processes of %s: %w", node, err)
	}
	children := childrenByParent()
	var errs []error
	for queue := children[first]; len(queue) > 0; queue = append(queue[1:], children[queue[0]]...) {
		p, err := os.FindProcess(queue[0])
		if err == nil {
			err = errors.Join(signal(p), p.Release())
		}
		if err != nil && !errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, fmt.Errorf("signalling process %d of %s: %w", queue[0], node, err))
		}
	}
	return errors.Join(errs...)
}

// nodeInitPID returns the ID of the process that owns a node's PID namespace.
func (l *Lab) nodeInitPID(node string) (int, error) {
	text, err := os.ReadFile(filepath.Join(l.stateDir, "nodes", node, "init.pid"))
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return 0, err
	}
	// If the node is off, the ID may belong to another process by now.
	command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return 0, err
	}
	if !strings.Contains(string(command), "\x00"+node+"\x00") || isSameFile(fmt.Sprintf("/proc/%d/ns/pid", pid), "/proc/self/ns/pid") {
		return 0, fmt.Errorf("process %d isn't the node's first process", pid)
	}
	return pid, nil
}

// childrenByParent returns the IDs of this machine's processes, by the ID of their parent.
func childrenByParent() map[int][]int {
	children := map[int][]int{}
	files, _ := filepath.Glob("/proc/[0-9]*/status") // Glob fails only for an invalid pattern.
	for _, file := range files {
		status, _ := os.ReadFile(file) // The process may have ended.
		_, rest, _ := strings.Cut(string(status), "\nPid:")
		var pid, parent int
		if _, err := fmt.Sscanf(rest, "%d\nPPid: %d", &pid, &parent); err == nil {
			children[parent] = append(children[parent], pid)
		}
	}
	return children
}
