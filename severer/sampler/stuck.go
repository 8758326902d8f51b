package sampler

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// stuckReportDelay is how long connections must wait for a process before the sampler reports them. The report
	// closes nothing: the controller orders that later.
	stuckReportDelay = 3 * time.Second
	// minNeglectTime is how long a connection must have waited before the sampler looks at
	// the pod's processes.
	minNeglectTime = time.Second
	// A working application rarely leaves data unread for maxPromptReadTime, or lets minBacklogBytes pile up.
	maxPromptReadTime, minBacklogBytes = 100 * time.Millisecond, 4096
	// minPodProcesses is how many processes a pod needs for one to hang while another works. It counts these two, and
	// the pod's sandbox (the pause process).
	minPodProcesses = 3
	// The processes are checked every suspectCheckInterval while connections wait for one that may hang, and otherwise
	// at most every idleCheckInterval. A check takes about 10 µs for each connection. So with many connections, the
	// intervals grow to suspectRestPerConn and idleRestPerConn for each.
	suspectCheckInterval, suspectRestPerConn = 500 * time.Millisecond, 100 * time.Microsecond
	idleCheckInterval, idleRestPerConn       = 2 * time.Second, time.Millisecond
)

// stuckConnFinder looks for connections that wait for one hung process of a pod. Reading the processes is
// expensive, so it does that only after it has seen a connection that waits.
type stuckConnFinder struct {
	processes hungprocess.Processes // nil if they can't be read
	detector  hungprocess.Detector
	// needsCheck is true after unread data was seen. hasLongRequest is true after a request was seen that has had no
	// answer for minNeglectTime. Long requests are normal, so they cause a check only if a process is stopped.
	// hasSuspect is true if the last check found a process that hangs or may hang.
	needsCheck, hasLongRequest, hasSuspect bool
	hasWarned                              bool
	nextCheckAt                            time.Time
	found                                  wire.StuckConnections
	hungProcess                            int // the ID of the process that found describes
}

// noteIfNeglected sets needsCheck or hasLongRequest if a connection seems to wait for the application.
func (f *stuckConnFinder) noteIfNeglected(s sockets.Socket) {
	switch {
	case s.TCPInfo == nil:
	case s.ReadQueue > 0:
		// The kernel records only when the newest data arrived, so the unread data of a client that keeps sending never
		// looks old. Such a connection counts if the application has sent nothing for minNeglectTime, and doesn't read
		// promptly.
		keepsSending := s.TCPInfo.TimeSinceLastSend >= minNeglectTime && (s.TCPInfo.TimeSinceLastReceive >= maxPromptReadTime || s.ReadQueue >= minBacklogBytes)
		f.needsCheck = f.needsCheck || s.TCPInfo.TimeSinceLastReceive >= minNeglectTime || keepsSending
	case podconns.Counters(s).State() == meter.Running:
		f.hasLongRequest = f.hasLongRequest || s.TCPInfo.TimeSinceLastReceive >= minNeglectTime
	}
}

func (f *stuckConnFinder) hasSeveralProcesses() bool {
	return f.processes != nil && f.processes.Count() >= minPodProcesses
}

// checkProcesses updates found, if a check is needed and due. It returns the wait until the next check.
func (f *stuckConnFinder) checkProcesses(ctx context.Context, ns podSockets, pod podconns.Pod, conns int, now time.Time) (time.Duration, error) {
	switch {
	case !f.hasSuspect && (!f.needsCheck && !f.hasLongRequest || !f.hasSeveralProcesses()):
		f.needsCheck, f.hasLongRequest = false, false
		return waitForever, nil
	case f.nextCheckAt.Sub(now) > wakeupGranularity:
		return f.nextCheckAt.Sub(now), nil
	}
	var r hungprocess.Result
	var err error
	if f.hasSuspect || f.needsCheck || f.processes.IsAnyStopped() {
		r, err = f.detector.Check(ctx, ns, f.processes, pod, stuckReportDelay, now)
	}
	f.needsCheck, f.hasLongRequest = false, false
	f.hasSuspect, f.found = r.WaitingConns > 0 || r.Description != "", wire.StuckConnections{}
	if r.Description != "" {
		f.found = wire.StuckConnections{Count: r.WaitingConns, CanClose: r.IsProven, Process: r.Description}
		f.hungProcess = r.ProcessID
	}
	wait := max(idleCheckInterval, time.Duration(conns)*idleRestPerConn)
	if r.WaitingConns > 0 {
		wait = max(suspectCheckInterval, time.Duration(conns)*suspectRestPerConn)
	}
	f.nextCheckAt = now.Add(wait)
	if !f.hasSuspect {
		f.detector = hungprocess.Detector{}
		return waitForever, err
	}
	return wait, err
}

// findStuckConns checks the pod's processes if that is due, and returns the wait until the next check.
func (w *podWatcher) findStuckConns(ctx context.Context, now time.Time) time.Duration {
	if w.podSockets == nil {
		return waitForever
	}
	wait, err := w.stuckFinder.checkProcesses(ctx, w.podSockets, w.pod(), w.sample.offered, now)
	if err != nil && ctx.Err() == nil && !w.stuckFinder.hasWarned {
		w.stuckFinder.hasWarned = true
		w.log.Warn("Can't check whether a process of a server hangs", "server", w.target.PodKey, "error", err)
	}
	return wait
}
