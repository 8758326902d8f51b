package sampler

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// readGracePeriod is added to the Presence's window to get the time that a server may leave requests unread.
	readGracePeriod = time.Second
	// Each report is a write to etcd. So a change of the waiting clients by 1/largeWaitingChangeDivisor or more is
	// reported at most every largeWaitingChangeInterval, and a smaller one every smallWaitingChangeInterval.
	largeWaitingChangeDivisor                              = 4
	largeWaitingChangeInterval, smallWaitingChangeInterval = 2 * time.Second, 30 * time.Second
	// Times are reported in steps of silenceStep, up to maxReportedTime.
	silenceStep, maxReportedTime = 4 * time.Second, 132 * time.Second
	// maxReportedWait limits the longest wait in a report.
	maxReportedWait = 30 * time.Second
	// sandboxAndListener are the processes of a pod that hold no connection, if each connection has its own.
	sandboxAndListener = 2
)

// endMeasurement ends the scan of the meter, and returns how long the server's clients wait.
func (w *serverWatcher) endMeasurement(opened int64, now time.Time) policy.Waits {
	t, isSuspect := &w.target, w.isServerSuspect()
	port := policy.Port{QueueLength: w.listeners.Queued, Opened: opened, ProbesPerSecond: t.kubeletProbesPerSecond, DequeuedAt: w.handover.DequeuedAt(t.UID)}
	switch {
	case t.Stall.IsOnlyEvidence:
	case t.Stall.Timeout > 0 && !isSuspect:
		port.ProbesPerSecond++ // probe.interval is at least a second
	default:
		port.ProbesPerSecond += prober.MaxRequestsPerSecond
	}
	if w.connLister.HasSidecar() {
		port.ProbesPerSecond *= 2
	}
	if isSuspect && w.isMovingClients() {
		port.Closing = &policy.Limits{Running: t.runningLimit}
	}
	reading := policy.Reading{Timeout: max(t.Stall.Timeout, t.Window+readGracePeriod), IsSuspect: isSuspect}
	if processes := w.stuckFinder.processes; processes != nil && (isSuspect || w.waits.NeedsWatch) {
		port.IsStopped = w.stopCheck.IsStopped(processes, w.listeners.Inodes, now)
		reading.HasProcessPerConn = processes.Count() >= w.clients.onMainPort+sandboxAndListener
	}
	w.meter.End(port)
	return w.meter.Waits(reading)
}

// describeScan returns the result of the last full scan, and its explanation.
func (w *serverWatcher) describeScan() (wire.ProbeResult, string) {
	switch waits := w.waits; {
	case len(w.listeners.Inodes) == 0:
		return wire.ProbePortClosed, "nothing listens on the port"
	case w.listeners.IsFull && waits.QueueStuckFor >= w.target.Window && !w.target.Stall.IsOnlyEvidence:
		return wire.ProbeAcceptQueueFull, fmt.Sprintf("%d connections fill the accept queue, and the server accepts none", w.listeners.Queued)
	case waits.IsNotReading && waits.IsRemembered:
		return wire.ProbeInputUnread, "the server has done nothing since clients waited for it"
	case waits.IsNotReading:
		return wire.ProbeInputUnread, "the server accepts, reads and sends nothing"
	case waits.IsBacklogged:
		return wire.ProbeWorkersBusy, "it answers clients, and others wait for their turn"
	case w.probeUnansweredFor >= w.target.Silence && w.doesControllerNeedScans():
		return wire.ProbeUnanswered, fmt.Sprintf("the server has sent nothing since a probe arrived %v ago", w.probeUnansweredFor.Round(100*time.Millisecond))
	}
	return wire.ProbeOK, "it reads what arrives"
}

// waitReport rounds the waits of a server, so that they change rarely.
type waitReport struct {
	count     int
	longest   time.Duration
	changedAt time.Time
}

// update returns the values for an observation.
func (r *waitReport) update(w policy.Waits, now time.Time) (count int, waits wire.ClientWaits) {
	change, since := max(w.Count-r.count, r.count-w.Count), now.Sub(r.changedAt)
	longest := min(w.Longest, maxReportedWait).Truncate(time.Second)
	isLarge := (w.IsUrgent || change >= largeWaitingChangeDivisor) && change*largeWaitingChangeDivisor >= r.count || w.IsUrgent && longest >= 2*r.longest || w.Count == 0
	if (change > 0 || longest != r.longest) && (since >= smallWaitingChangeInterval || since >= largeWaitingChangeInterval && isLarge) {
		*r = waitReport{w.Count, longest, now}
	}
	waits = wire.ClientWaits{
		IsMeasured: true, Longest: r.longest, IsRemembered: w.IsRemembered, HasTraffic: w.HasTraffic,
		Silence: min(w.Silence, maxReportedTime).Truncate(silenceStep), UsualSilence: w.UsualSilence.Round(silenceStep),
	}
	if w.Silence <= w.UsualSilence || w.Unanswered < policy.MinUnanswered { // its length decides nothing
		waits.Silence = min(waits.Silence, silenceStep)
	} else if waits.Silence > 0 {
		waits.Unanswered = w.Unanswered
	}
	return r.count, waits
}
