package progress

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// ObservationFromScrapes returns the probe result for a pod that has no health check, based on how it
// answers metrics scrapes. A pod that is down and has never answered a scrape is reported as
// misconfigured, because the probe's settings are probably wrong.
func ObservationFromScrapes(metrics wire.Observation) wire.Observation {
	o := metrics
	o.AnswerTimeMicros = 0 // The latency of a scrape says nothing about the latency that clients see.
	if isRefusedOrUnreachable(o.Result) && !o.PodHasAnswered {
		o.Result, o.Detail = wire.ProbeMisconfigured, missingMetricsReason(metrics)
	}
	return o
}

// Merge combines the health check's observation with the progress that the metrics show. metrics is
// the observation of the scrapes themselves.
//
//   - A stalled pod counts as hung, whatever the result of the health check.
//     If it passes the health check, the controller may find that it is only idle.
//   - If a pod is busy, late or missing answers to the health check aren't evidence of a failure.
//   - If the metrics are inconclusive, the health check decides alone.
//
// The Result is empty until the progress is known. An observer that has just started can't distinguish a
// stalled pod from a busy one, and must not report that a failed pod has recovered.
func Merge(health, metrics wire.Observation, work WorkStatus, now time.Time) wire.Observation {
	o := health
	late := o.Result == wire.ProbeHung || o.Result == wire.ProbeSlow && wire.ErrorResponseOf(o.Result, o.Detail) == ""
	switch {
	case isRefusedOrUnreachable(o.Result):
		// Keep the result of the health check: the pod is down, so its last metrics are out of date.
	case work.State == WorkStalled && !isRefusedOrUnreachable(metrics.Result) && metrics.Result != wire.ProbeMisconfigured:
		o.Result, o.Detail, o.PodHasAnswered = wire.ProbeHung, work.Detail, true
		o.Progress.State = wire.ProgressStalled
		if work.GaugesMayBeStale && health.Result == wire.ProbeOK {
			o.Progress.GaugesMayBeStale, o.Progress.StalledAfterMillis = true, work.StalledAfter.Milliseconds()
		}
	case (late || o.Result == wire.ProbeOK) && (metrics.Result == "" || metrics.Result == wire.ProbeOK && work.State == WorkUnknown):
		return wire.Observation{}
	case late && work.State == WorkBusy && now.Before(work.BusyUntil):
		o.Result, o.AnswerTimeMicros = wire.ProbeOK, 0
		o.Detail = "it answers late, but gets work done"
		o.Progress.State = wire.ProgressBusy
	case metrics.Result != "" && metrics.Result != wire.ProbeOK && metrics.Result != wire.ProbePacketLoss && health.Result != metrics.Result:
		o.Progress = wire.WorkProgress{State: wire.ProgressUnknown, Detail: missingMetricsReason(metrics)}
	}
	return o
}

// isRefusedOrUnreachable reports whether a pod accepts no connections.
func isRefusedOrUnreachable(result wire.ProbeResult) bool {
	return result == wire.ProbeRefused || result == wire.ProbeUnreachable
}

// missingMetricsReason explains why there are no metrics, and which setting to change.
func missingMetricsReason(metrics wire.Observation) string {
	const portAdvice = "set servers.probe.progress.port to the port of its metrics"
	switch metrics.Result {
	case wire.ProbeMisconfigured:
		return metrics.Detail
	case wire.ProbeRefused:
		return wire.DetailMetricsRefused + metrics.Address + " for metrics: " + portAdvice + ". Agents can't reach a port that listens only on localhost"
	case wire.ProbeUnreachable:
		return wire.DetailMetricsUnreachable + metrics.Address + " for metrics: allow it in your network policies, or " + portAdvice
	}
	return "it doesn't send its metrics within servers.probe.progress.stalledAfter: set servers.probe.progress.path to a shorter page"
}
