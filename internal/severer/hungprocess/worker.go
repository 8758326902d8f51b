package hungprocess

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// worker is the state of one process.
type worker struct {
	firstSeenAt, lastProgressAt time.Time
	// neglectedSince is when enough connections began to wait. It stays set after they have ended, until the
	// process makes progress.
	neglectedSince time.Time
	// suspectedAt is when a check noticed that. A begun request can be much older than the hang.
	suspectedAt time.Time
	// runsRequest is true if the process has held a request since its last progress. usualStall is the longest
	// time after which it has gone on by itself.
	runsRequest bool
	usualStall  time.Duration
	wakeups     uint64
	hasWakeups  bool
	workerScan
}

// workerScan is what one check has found about a process.
type workerScan struct {
	Process
	servesPorts, hasProgressed, hasReadData, hasRunningRequest bool
	// waitingConns is the number of its connections with a request, read or not. evidenceSince has the time
	// since which each request waits that counts against the process.
	waitingConns  int
	evidenceSince []time.Time
	closable      []sockets.Socket
}

// addConn adds a connection that only this process holds.
func (w *worker) addConn(s sockets.Socket, c connState, now time.Time) {
	w.hasReadData = w.hasReadData || c.bytesRead > 0
	if s.ReadQueue > 0 {
		w.waitingConns, w.evidenceSince = w.waitingConns+1, append(w.evidenceSince, c.unreadSince)
	} else if podconns.Counters(s).State() == policy.Running {
		if w.waitingConns, w.hasRunningRequest = w.waitingConns+1, true; w.IsStopped {
			w.evidenceSince = append(w.evidenceSince, now.Add(-s.TCPInfo.TimeSinceLastReceive))
		}
	}
	if w.isSuspect() && len(w.closable) < maxClosableConns {
		w.closable = append(w.closable, s)
	}
}

// updateSuspicion decides whether the process neglects its connections.
func (w *worker) updateSuspicion(processes Processes, now time.Time) {
	if !w.isSuspect() && w.hasEnoughEvidence() {
		slices.SortFunc(w.evidenceSince, time.Time.Compare)
		w.neglectedSince, w.suspectedAt = w.evidenceSince[w.minEvidence()-1], now
	}
	if w.hasProgressed || w.isSuspect() && !w.IsStopped && w.waitsForNetwork(processes) {
		if w.isSuspect() {
			w.usualStall = max(w.usualStall, w.hungFor(now))
		}
		w.lastProgressAt, w.neglectedSince, w.runsRequest = now, time.Time{}, false
	}
	w.runsRequest = w.runsRequest || w.hasRunningRequest
}

func (w *worker) isSuspect() bool { return !w.neglectedSince.IsZero() }

func (w *worker) hasEnoughEvidence() bool { return len(w.evidenceSince) >= w.minEvidence() }

func (w *worker) minEvidence() int {
	if w.IsStopped {
		return 1
	}
	return minUnreadConns
}

// waitsForNetwork reports whether the process is ready to serve connections. A process that has ended counts
// as ready, because the kernel closes its connections. While the main thread computes, other threads don't
// count: they may belong to a library, such as a client of Kafka.
func (w *worker) waitsForNetwork(processes Processes) bool {
	a, err := processes.Activity(w.ID)
	hasWokenUp := w.hasWakeups && a.NetworkWakeups > 0 && a.NetworkWakeups != w.wakeups
	w.wakeups, w.hasWakeups = a.NetworkWakeups, true
	return err != nil || a.IsEventLoopIdle || hasWokenUp && !a.IsMainThreadRunning
}

// hungFor returns how long the process has neglected its connections.
func (w *worker) hungFor(now time.Time) time.Duration {
	return min(now.Sub(timing.Latest(w.neglectedSince, w.lastProgressAt)), 2*now.Sub(w.firstSeenAt))
}

// fateOf decides on a connection of a process that has hung for the patience.
func (w *worker) fateOf(isBegun bool, limits policy.Limits, now time.Time) policy.Fate {
	stall := policy.Stall{Length: w.hungFor(now), Usual: w.usualStall, MayWork: w.runsRequest && !w.IsStopped}
	return limits.FateIn(stall, isBegun, now.Sub(w.suspectedAt))
}

func (w *worker) describe() string {
	if w.IsStopped {
		return fmt.Sprintf("process %d (%q) is stopped", w.IDInContainer, w.Name)
	}
	return fmt.Sprintf("process %d (%q) serves none of its connections", w.IDInContainer, w.Name)
}
