package sampler

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

const (
	// readGracePeriod is added to the Presence's window to get the time that a pod may leave requests unread.
	readGracePeriod = time.Second
	// Each report is a write to etcd. So a large change in the number of waiting clients is reported at most every
	// largeWaitingChangeInterval, and a smaller one at most every smallWaitingChangeInterval. A change is large from
	// 1/largeWaitingChangeDivisor of the reported number on: see setWaiting.
	largeWaitingChangeDivisor                              = 4
	largeWaitingChangeInterval, smallWaitingChangeInterval = 2 * time.Second, 30 * time.Second
	// The length of a silence is reported in steps of silenceStep, up to maxReportedSilence. That also limits the
	// longest wait.
	silenceStep, maxReportedSilence = 4 * time.Second, 132 * time.Second
	// A pod counts as having traffic for trafficMemory after it has worked on a request.
	trafficMemory = 2 * time.Minute
	// sandboxAndListener is the number of extra processes in a pod that runs one process for each connection, as
	// PostgreSQL does: the pod's sandbox, and the process that listens.
	sandboxAndListener = 2
)

// endMeasurement ends the scan of the meter, and returns what waits for the pod.
func (w *podWatcher) endMeasurement(now time.Time) meter.Waits {
	t, isSuspect := &w.target, w.isPodSuspect()
	port := meter.Port{
		QueueLength: w.listeners.Queued, DequeuedAt: w.handover.DequeuedAt(t.UID),
		AnsweredAt: w.requests.waits.AnsweredAt(now), HasProxy: w.connLister.HasSidecar(),
	}
	if backends := &w.requests.backends; backends.IsAwaited() {
		port.AwaitsBackend, port.AnsweredAt = true, backends.WorkedAt()
	}
	reading := meter.Reading{Timeout: w.readTimeout(), IsSuspect: isSuspect}
	if t.handsOver && w.movableCounts.areMostMovable() {
		reading.TimeoutForMany = reading.Timeout - readGracePeriod
	}
	if processes := w.stuckFinder.processes; processes != nil && (isSuspect || w.mayBeStopped || w.needsContinuousScans()) {
		port.IsStopped = w.stopCheck.IsStopped(processes, w.listeners.Inodes, now)
		reading.HasProcessPerConn = processes.Count() >= w.clients.onMainPort+sandboxAndListener
	}
	w.mayBeStopped = false
	port.SuspendedAt = w.handover.SuspendedAt(t.UID)
	w.meter.End(port)
	return w.meter.Waits(reading)
}

// readTimeout returns how long the pod may leave requests unread.
func (w *podWatcher) readTimeout() time.Duration {
	return max(w.target.Stall.Timeout, w.target.Window+readGracePeriod)
}

// describeScan returns the result of the last full scan, and its explanation.
func (w *podWatcher) describeScan() (wire.ProbeResult, string) {
	switch waits := w.waits; {
	case len(w.listeners.Inodes) == 0:
		return wire.ProbePortClosed, "nothing listens on the port"
	case w.listeners.IsFull && waits.QueueStuckFor >= w.target.Window && !w.target.Stall.IsOnlyEvidence:
		return wire.ProbeAcceptQueueFull, fmt.Sprintf("%d connections fill the accept queue, and the server accepts none", w.listeners.Queued)
	case w.backendStall.Address != "":
		return wire.ProbeInputUnread, "clients wait for the server behind the pod's proxy, which takes no requests on " + w.backendStall.Address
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

// waitReport is what the sampler reports about the clients that wait for a pod. Its values are rounded and held
// back, so that they rarely change. count is the number of waiting clients.
type waitReport struct {
	count int
	wire.ClientWaits
	// changedAt is when count or Longest last changed.
	changedAt time.Time
}

// updateWaitReport combines the kernel's counts of requests with the last full scan. The scan adds what the counts
// miss: the unread requests of a pod whose requests aren't counted, and the clients in the accept queue that wait for
// the application to send first.
func (w *podWatcher) updateWaitReport(now time.Time) {
	r, silence := &w.waitReport, &w.requests.silence
	isProven := silence.State() >= outcomes.ManyUnanswered && silence.Length(now) > silence.Usual(now)
	count, longest := w.requests.waits.AtLeast(policy.MinWait)
	r.IsBehindProxy = w.backendStall.Address != ""
	r.setWaiting(now, max(count, w.waits.Unread), max(longest, w.waits.Longest), w.waits.IsUrgent || isProven || r.IsBehindProxy)

	r.IsMeasured, r.HasTraffic = true, now.Sub(silence.WorkedAt()) < trafficMemory
	r.QueuePercent, r.IgnoresMany = w.queueShare.reported, w.waits.IgnoresMany
	r.HasFallenSilent, r.HasBegunToLag = w.sessions.sends.hasJustEnded(now), w.sessions.answersSoon.hasJustEnded(now)
	r.IsRemembered = w.waits.IsRemembered || silence.State() == outcomes.Remembered && !w.waits.IsNotReading
	if r.IsBehindProxy {
		r.IsRemembered = w.backendStall.IsRemembered
	}
	r.LongRequests = w.requests.long.Update(now, silence.WorkedAt(), w.requests.waits)
	r.UsualSilence = silence.Usual(now).Round(silenceStep)
	r.Silence, r.Unanswered = min(silence.Length(now), maxReportedSilence).Truncate(silenceStep), policy.MinUnanswered
	// A silence can fail a pod only if many requests are unanswered, and it is longer than usual (isProven). Otherwise
	// its length decides nothing, so report at most one silenceStep.
	if !isProven || r.Silence == 0 {
		r.Silence, r.Unanswered = min(r.Silence, silenceStep), 0
	}
}

// setWaiting sets the number of waiting clients and their longest wait, unless the last change is too recent. These
// changes count as large, and are reported sooner:
//
//   - The number changes by 1/largeWaitingChangeDivisor or more. Unless isUrgent, it must also change by at least
//     largeWaitingChangeDivisor clients.
//   - isUrgent is true, and the longest wait has doubled.
//   - No client waits any more.
func (r *waitReport) setWaiting(now time.Time, count int, longest time.Duration, isUrgent bool) {
	change, since := max(count-r.count, r.count-count), now.Sub(r.changedAt)
	longest = min(longest, maxReportedSilence).Truncate(time.Second)
	isLarge := (isUrgent || change >= largeWaitingChangeDivisor) && change*largeWaitingChangeDivisor >= r.count || isUrgent && longest >= 2*r.Longest || count == 0
	if (change > 0 || longest != r.Longest) && (since >= smallWaitingChangeInterval || since >= largeWaitingChangeInterval && isLarge) {
		r.count, r.Longest, r.changedAt = count, longest, now
	}
}

// shareHistory stores what package sever needs to know about the pod's past, in case the pod fails.
func (w *podWatcher) shareHistory(now time.Time) {
	known := podHistory{tap: w.requests.tap, port: w.target.Port, servedAt: w.meter.ServedAt(), sessionsLagSince: w.sessions.lag.Since()}
	if silence := &w.requests.silence; silence.State() >= outcomes.ManyUnanswered {
		known.silentSince = now.Add(-silence.Length(now))
	}
	if backends := &w.requests.backends; backends.IsAwaited() {
		known.backendWait = backendWait{true, backends.WorkedAt(), w.requests.total.Answered}
	}
	w.history.set(w.target.UID, known)
}
