package hungprocess

import "time"

// clockTick is the unit of the CPU times in /proc/PID/stat, on all architectures that Rollcall supports.
const clockTick = 10 * time.Millisecond

// ThreadState is what a thread does at one moment.
type ThreadState int

// The states of a thread.
const (
	// Sleeping is any wait that the states below don't cover, for example for a lock, a timer, or in an event loop.
	Sleeping ThreadState = iota
	// Running includes waiting for a processor.
	Running
	// Stopped means that a signal or a debugger has stopped the thread.
	Stopped
	// InSocketCall means that the thread blocks in a call such as recv, connect or poll.
	InSocketCall
	// Uninterruptible usually means that the thread waits for a disk or a network file system.
	Uninterruptible
)

// Thread is one thread of a process.
type Thread struct {
	ID      int
	State   ThreadState
	CPUTime time.Duration
}

// ProcessThreads is a process with its threads, or the first maxThreads of them.
type ProcessThreads struct {
	Process
	Threads []Thread
}

// ReadThreads returns the processes that hold sockets in a network namespace. It lists the node's processes
// again if the last list is older than maxListAge.
func (n *NodeProcesses) ReadThreads(namespaceInode uint64, maxListAge time.Duration) ([]ProcessThreads, error) {
	n.mu.Lock()
	if time.Since(n.listedAt) > maxListAge {
		n.listedAt = time.Time{}
	}
	n.mu.Unlock()
	processes, err := n.InNamespace(namespaceInode).List()
	if err != nil {
		return nil, err
	}
	all := make([]ProcessThreads, len(processes))
	for i, p := range processes {
		all[i] = ProcessThreads{p, n.threadsOf(p.ID)}
	}
	return all, nil
}

func (n *NodeProcesses) threadsOf(id int) (all []Thread) {
	threads, _ := n.fs.AllThreads(id) // a process that has ended has none
	for _, thread := range threads[:min(len(threads), maxThreads)] {
		stat, err := thread.Stat()
		if err != nil {
			continue // the thread has ended
		}
		t := Thread{ID: thread.PID, CPUTime: time.Duration(stat.UTime+stat.STime) * clockTick}
		switch stat.State {
		case stateRunning:
			t.State = Running
		case stateStopped, "t":
			t.State = Stopped
		case "D":
			t.State = Uninterruptible
		default:
			if n.readWait(id, thread).isSocketCall() {
				t.State = InSocketCall
			}
		}
		all = append(all, t)
	}
	return all
}
