package hungprocess

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/procfs"
)

const (
	// processListTTL is how long the list of the node's processes is reused. A process that has started since is
	// missing from the list, but it has few connections yet.
	processListTTL = 10 * time.Second
	// maxOpenFiles limits the open files of a pod's processes together, because a check keeps all sockets in
	// memory.
	maxOpenFiles = 100000
	// maxThreads limits how many threads of a process are read.
	maxThreads = 256
)

// The states of a thread in /proc/PID/stat.
const stateRunning, stateSleeping, stateStopped = "R", "S", "T"

// Processes reads the processes of one pod.
type Processes interface {
	// Count returns the number of processes, including the pod's sandbox. It is much cheaper than List.
	Count() int
	// IsAnyStopped reports whether a signal has stopped a process. It is cheaper than List.
	IsAnyStopped() bool
	// List returns the processes that hold sockets.
	List() ([]Process, error)
	Activity(id int) (Activity, error)
	CPUTimes() CPUTimes
}

// Process is a process of a pod.
type Process struct {
	// ID is the process ID on the node. IDInContainer is the one that users see in the container.
	ID, IDInContainer int
	Name              string
	// IsStopped is true after a signal such as SIGSTOP.
	IsStopped    bool
	SocketInodes []uint32
}

// Activity shows whether a process waits for the network.
type Activity struct {
	// IsEventLoopIdle is true if the main thread waits in epoll, or if the kernel hides where it waits. Waiting
	// in poll doesn't count, because blocking database drivers do that, too.
	IsEventLoopIdle     bool
	IsMainThreadRunning bool
	// NetworkWakeups is how often the threads that now wait for the network have woken up.
	NetworkWakeups uint64
}

// NodeProcesses reads the processes of a node. It needs CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH to see the
// sockets of other users' processes. Its methods may be called concurrently.
type NodeProcesses struct {
	dir string
	fs  procfs.FS

	mu          sync.Mutex
	listedAt    time.Time
	byNamespace map[string][]procfs.Proc // by the target of the link ns/net
}

// OpenNodeProcesses reads the processes in dir, where the node's /proc is mounted.
func OpenNodeProcesses(dir string) (*NodeProcesses, error) {
	fs, err := procfs.NewFS(dir)
	if err != nil {
		return nil, fmt.Errorf("read the node's processes: %w", err)
	}
	return &NodeProcesses{dir: dir, fs: fs}, nil
}

// InNamespace returns the processes in the network namespace with the given inode number.
func (n *NodeProcesses) InNamespace(inode uint64) Processes {
	return podProcesses{n, fmt.Sprintf("net:[%d]", inode)}
}

func (n *NodeProcesses) find(namespace string) ([]procfs.Proc, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.listedAt) < processListTTL {
		return n.byNamespace[namespace], nil
	}
	all, err := n.fs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("list the node's processes: %w", err)
	}
	n.listedAt, n.byNamespace = time.Now(), map[string][]procfs.Proc{}
	for _, p := range all {
		if link, err := os.Readlink(filepath.Join(n.dir, strconv.Itoa(p.PID), "ns", "net")); err == nil { // otherwise the process has ended
			n.byNamespace[link] = append(n.byNamespace[link], p)
		}
	}
	return n.byNamespace[namespace], nil
}

type podProcesses struct {
	node      *NodeProcesses
	namespace string
}

func (p podProcesses) Count() int {
	all, _ := p.node.find(p.namespace) // List returns the error
	return len(all)
}

func (p podProcesses) IsAnyStopped() bool {
	all, _ := p.node.find(p.namespace) // List returns the error
	return slices.ContainsFunc(all, func(proc procfs.Proc) bool {
		stat, err := proc.Stat()
		return err == nil && stat.State == stateStopped
	})
}

func (p podProcesses) List() (list []Process, err error) {
	all, err := p.node.find(p.namespace)
	openFiles := 0
	for _, proc := range all {
		n, _ := proc.FileDescriptorsLen() // FileDescriptorTargets returns the same error
		openFiles += n
		if openFiles > maxOpenFiles {
			return nil, fmt.Errorf("the pod has more than %d open files", maxOpenFiles)
		}
		targets, err := proc.FileDescriptorTargets() // a process that has ended has none
		if errors.Is(err, os.ErrPermission) {
			return nil, fmt.Errorf("%w: the severer needs CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH", err)
		}
		if process, ok := readProcess(proc, targets); ok {
			list = append(list, process)
		}
	}
	return list, err
}

// readProcess returns false if the process has ended or holds no socket. targets names its open files.
func readProcess(proc procfs.Proc, targets []string) (p Process, ok bool) {
	for _, target := range targets {
		if number, isSocket := strings.CutPrefix(target, "socket:["); isSocket {
			if inode, err := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32); err == nil {
				p.SocketInodes = append(p.SocketInodes, uint32(inode))
			}
		}
	}
	if len(p.SocketInodes) == 0 {
		return p, false
	}
	stat, err := proc.Stat()
	p.ID, p.IDInContainer, p.Name, p.IsStopped = proc.PID, proc.PID, stat.Comm, stat.State == stateStopped
	if status, err := proc.NewStatus(); err == nil && len(status.NSpids) > 0 {
		p.IDInContainer = int(status.NSpids[len(status.NSpids)-1])
	}
	return p, err == nil
}

func (p podProcesses) Activity(id int) (a Activity, err error) {
	threads, err := p.node.fs.AllThreads(id)
	if err != nil {
		return a, fmt.Errorf("list the threads of process %d: %w", id, err)
	}
	for _, thread := range threads[:min(len(threads), maxThreads)] {
		wait := p.node.readWait(id, thread)
		if thread.PID == id {
			if wait == noWait { // look again, because an event loop may have woken up for a moment
				wait = p.node.readWait(id, thread)
			}
			a.IsEventLoopIdle, a.IsMainThreadRunning = wait == epollWait || wait == hiddenWait, wait == noWait
		}
		if !wait.isForNetwork() {
			continue
		}
		if status, err := thread.NewStatus(); err == nil { // otherwise the thread has ended
			a.NetworkWakeups += status.VoluntaryCtxtSwitches
		}
	}
	return a, nil
}
