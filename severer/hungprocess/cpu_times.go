package hungprocess

import (
	"time"

	"github.com/prometheus/procfs"
)

// workingThreadDivisor tells the threads that serve requests from helpers, such as those of a garbage collector. A helper
// needs less than that part of the time of its program's busiest thread.
const workingThreadDivisor = 4

// CPUTimes is one reading of how long a pod's threads have needed processors.
type CPUTimes struct {
	// Processors is the number that the threads may use.
	Processors int
	ByThread   map[int]ThreadTimes
}

// ThreadTimes are the totals of one thread. Program is the name of its process.
type ThreadTimes struct {
	Program string
	// Running is the time on a processor, and Waiting the time in which the thread could run, but had none.
	Running, Waiting time.Duration
}

// LoadSince returns how much of the CPU time that the pod can use it has needed since an earlier reading. Either the
// processors limit that time, or the threads of one program do, as the single one of an event loop does.
func (t CPUTimes) LoadSince(before CPUTimes, elapsed time.Duration) float64 {
	var running time.Duration
	needed, most := map[string][]time.Duration{}, map[string]time.Duration{}
	for id, now := range t.ByThread {
		was, existed := before.ByThread[id]
		if !existed || now.Running < was.Running {
			continue
		}
		need := now.Running - was.Running + now.Waiting - was.Waiting
		running += now.Running - was.Running
		needed[now.Program], most[now.Program] = append(needed[now.Program], need), max(most[now.Program], need)
	}
	busy := running / time.Duration(max(1, t.Processors))
	for program, needs := range needed {
		var sum, working time.Duration
		for _, need := range needs {
			if need >= most[program]/workingThreadDivisor {
				sum, working = sum+need, working+1
			}
		}
		busy = max(busy, sum/working)
	}
	return min(1, busy.Seconds()/elapsed.Seconds())
}

// CPUTimes leaves out the processes and threads that it can't read. Most have just ended.
func (p podProcesses) CPUTimes() CPUTimes {
	t := CPUTimes{ByThread: map[int]ThreadTimes{}}
	all, _ := p.node.find(p.namespace) // List returns the error
	for _, proc := range all {
		if status, err := proc.NewStatus(); err == nil {
			t.Processors = max(t.Processors, len(status.CpusAllowedList))
			p.node.addThreadTimes(t.ByThread, proc, status.Name)
		}
	}
	return t
}

func (n *NodeProcesses) addThreadTimes(to map[int]ThreadTimes, proc procfs.Proc, program string) {
	threads, _ := n.fs.AllThreads(proc.PID) // a process that has ended has none
	for _, thread := range threads[:min(len(threads), maxThreads)] {
		if s, err := thread.Schedstat(); err == nil {
			to[thread.PID] = ThreadTimes{program, time.Duration(s.RunningNanoseconds), time.Duration(s.WaitingNanoseconds)}
		}
	}
}
