package hungprocess

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// worker is the state of one process.
type worker struct {
	history policy.Process
	// wakeups is Activity.NetworkWakeups at the last call of waitsForNetwork. hasWakeups is false before the first.
	wakeups    uint64
	hasWakeups bool
	workerScan
}

// workerScan is what one check has found about a process.
type workerScan struct {
	Process
	check                    policy.ProcessCheck
	servesPorts, hasReadData bool
	// waitingConns is the number of its connections with a request, read or not.
	waitingConns int
	// conns has the connections of a suspect.
	conns []Conn
}

// addConn adds a connection that only this process holds.
func (w *worker) addConn(s sockets.Socket, c connState, now time.Time) {
	w.hasReadData = w.hasReadData || c.bytesRead > 0
	if s.ReadQueue > 0 {
		w.waitingConns++
		w.check.AddUnread(c.unreadSince)
	} else if podconns.Counters(s).State() == meter.Running {
		w.waitingConns++
		w.check.AddRunning(now.Add(-s.TCPInfo.TimeSinceLastReceive))
	}
	if w.isSuspect() && len(w.conns) < maxClosableConns {
		w.conns = append(w.conns, Conn{Socket: s, UnreadFor: now.Sub(timing.Earliest(c.unreadSince, now))})
	}
}

func (w *worker) isSuspect() bool { return w.history.IsSuspect() }

// waitsForNetwork reports whether the process is ready to serve connections. It is ready if its event loop is idle, or
// if threads that wait for the network have woken up since the last call. These wake-ups don't count while the main
// thread computes: the threads may belong to a library, such as a client of Kafka. A process that has ended counts as
// ready, because the kernel closes its connections.
func (w *worker) waitsForNetwork(processes Processes) bool {
	a, err := processes.Activity(w.ID)
	hasWokenUp := w.hasWakeups && a.NetworkWakeups > 0 && a.NetworkWakeups != w.wakeups
	w.wakeups, w.hasWakeups = a.NetworkWakeups, true
	return err != nil || a.IsEventLoopIdle || hasWokenUp && !a.IsMainThreadRunning
}

func (w *worker) describe() string {
	if w.IsStopped {
		return fmt.Sprintf("process %d (%q) is stopped", w.IDInContainer, w.Name)
	}
	return fmt.Sprintf("process %d (%q) serves none of its connections", w.IDInContainer, w.Name)
}
