package progress

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Alone returns the observation of a server without a health check. It shows how the server answers
// the requests for its metrics. If the server has never sent any, the settings are probably wrong.
func Alone(metrics wire.Observation) wire.Observation {
	o := metrics
	o.AnswerMicros = 0 // answers to clients may take a different time
	if gone(o.Result) && !o.HasAnswered {
		o.Result, o.Detail = wire.ProbeNotSent, unread(metrics)
	}
	return o
}

// Merge adds what metrics say to what the health check says. metrics is how the server answers the
// requests for its metrics.
//
//   - A stalled server hangs, whatever the health check says.
//   - If a server is busy, late or missing answers to the health check aren't evidence of a failure.
//   - If the metrics can't tell, the health check decides alone.
//
// The Band is empty if nothing can be said yet. An observer that has just started can't tell a server
// that has stalled from a busy one, and must not say that a failed server has recovered.
func Merge(health, metrics wire.Observation, work Work, now time.Time) wire.Observation {
	o := health
	late := o.Result == wire.ProbeHung || o.Result == wire.ProbeSlow && wire.AnsweredError(o.Result, o.Detail) == ""
	switch {
	case gone(o.Result):
		// The process has ended, or the machine is away. Its last metrics say nothing any more.
	case work.State == Stalled && !gone(metrics.Result) && metrics.Result != wire.ProbeNotSent:
		o.Result, o.Detail, o.HasAnswered = wire.ProbeHung, work.Detail, true
		o.Progress.State = wire.ProgressStalled
	case (late || o.Result == wire.ProbeOK) && (metrics.Result == "" || metrics.Result == wire.ProbeOK && work.State == Unread):
		return wire.Observation{}
	case late && work.State == Busy && now.Before(work.Until):
		o.Result, o.AnswerMicros = wire.ProbeOK, 0
		o.Detail = "it answers late, but gets work done"
		o.Progress.State = wire.ProgressBusy
	case metrics.Result != "" && metrics.Result != wire.ProbeOK && metrics.Result != wire.ProbeLossy && health.Result != metrics.Result:
		o.Progress = wire.WorkProgress{State: wire.ProgressUnknown, Detail: unread(metrics)}
	}
	return o
}

// gone reports whether a server accepts no connections.
func gone(b wire.ProbeResult) bool { return b == wire.ProbeRefused || b == wire.ProbeUnreachable }

// unread says why there are no metrics.
func unread(metrics wire.Observation) string {
	const port = "set servers.probe.progress.port to the port of its metrics"
	switch metrics.Result {
	case wire.ProbeNotSent:
		return metrics.Detail
	case wire.ProbeRefused:
		return "nothing listens on " + metrics.Address + " for metrics: " + port
	case wire.ProbeUnreachable:
		return "agents can't reach " + metrics.Address + " for metrics: allow it in your network policies, or " + port
	}
	return "it doesn't send its metrics within servers.probe.progress.stalledAfter: set servers.probe.progress.path to a shorter page"
}
