package sampler

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/meter"
	"github.com/rollcall-dev/rollcall/internal/severer/outcomes"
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
	// A server has traffic for trafficMemory after it has worked on a request.
	trafficMemory = 2 * time.Minute
	// sandboxAndListener are the processes of a pod that hold no connection, if each connection has its own.
	sandboxAndListener = 2
)

// endMeasurement ends the scan of the meter, and returns what waits for the server.
func (w *serverWatcher) endMeasurement(now time.Time) meter.Waits {
	t, isSuspect := &w.target, w.isServerSuspect()
	port := meter.Port{
		QueueLength: w.listeners.Queued, DequeuedAt: w.handover.DequeuedAt(t.UID),
		AnsweredAt: w.requests.waits.AnsweredAt(now), HasProxy: w.connLister.HasSidecar(),
	}
	reading := meter.Reading{Timeout: max(t.Stall.Timeout, t.Window+readGracePeriod), IsSuspect: isSuspect}
	if processes := w.stuckFinder.processes; processes != nil && (isSuspect || w.needsWatch()) {
		port.IsStopped = w.stopCheck.IsStopped(processes, w.listeners.Inodes, now)
		reading.HasProcessPerConn = processes.Count() >= w.clients.onMainPort+sandboxAndListener
	}
	port.PausedAt = w.handover.PausedAt(t.UID)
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

// waitReport has the rounded waits of a server, which change rarely.
type waitReport struct {
	count int
	wire.ClientWaits
	// changedAt is when count or Longest last changed.
	changedAt time.Time
}

// updateWaitReport combines the counts of requests with the last full scan. Only that sees the unread requests of a
// pod without counts, and the clients in the accept queue that wait for a greeting.
func (w *serverWatcher) updateWaitReport(now time.Time) {
	r, silence := &w.waitReport, &w.requests.silence
	isProven := silence.State() >= outcomes.ManyUnanswered && silence.Length(now) > silence.Usual(now)
	count, longest := w.requests.waits.AtLeast(policy.MinWait)
	r.setWaiting(now, max(count, w.waits.Unread), max(longest, w.waits.Longest), w.waits.IsUrgent || isProven)

	r.IsMeasured, r.HasTraffic = true, now.Sub(silence.WorkedAt()) < trafficMemory
	r.IsRemembered = w.waits.IsRemembered || silence.State() == outcomes.Remembered && !w.waits.IsNotReading
	r.UsualSilence = silence.Usual(now).Round(silenceStep)
	r.Silence, r.Unanswered = min(silence.Length(now), maxReportedTime).Truncate(silenceStep), policy.MinUnanswered
	if !isProven || r.Silence == 0 { // its length decides nothing
		r.Silence, r.Unanswered = min(r.Silence, silenceStep), 0
	}
}

// setWaiting sets the number of waiting clients and their longest wait, unless the change can wait.
func (r *waitReport) setWaiting(now time.Time, count int, longest time.Duration, isUrgent bool) {
	change, since := max(count-r.count, r.count-count), now.Sub(r.changedAt)
	longest = min(longest, maxReportedWait).Truncate(time.Second)
	isLarge := (isUrgent || change >= largeWaitingChangeDivisor) && change*largeWaitingChangeDivisor >= r.count || isUrgent && longest >= 2*r.Longest || count == 0
	if (change > 0 || longest != r.Longest) && (since >= smallWaitingChangeInterval || since >= largeWaitingChangeInterval && isLarge) {
		r.count, r.Longest, r.changedAt = count, longest, now
	}
}

// shareHistory passes on what the severer needs if the pod fails.
func (w *serverWatcher) shareHistory(now time.Time) {
	known := podHistory{tap: w.requests.tap, servedAt: w.meter.ServedAt()}
	if silence := &w.requests.silence; silence.State() >= outcomes.ManyUnanswered {
		known.silentSince = now.Add(-silence.Length(now))
	}
	w.history.set(w.target.UID, known)
}
