package progress

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Alone returns the observation of a server without a health check. It shows how the server answers
// the requests for its metrics. If the server has never sent any, the settings are probably wrong.
func Alone(metrics wire.Observation) wire.Observation {
	o := metrics
	o.Answer = 0 // answers to clients may take a different time
	if gone(o.Band) && !o.Answered {
		o.Band, o.Detail = wire.BandUnasked, unread(metrics)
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
	late := o.Band == wire.BandHung || o.Band == wire.BandSlow && wire.ErrorOf(o.Band, o.Detail) == ""
	switch {
	case gone(o.Band):
		// The process has ended, or the machine is away. Its last metrics say nothing any more.
	case work.State == Stalled && !gone(metrics.Band) && metrics.Band != wire.BandUnasked:
		o.Band, o.Detail, o.Answered = wire.BandHung, work.Detail, true
		o.Progress.Says = wire.ProgressStalled
	case (late || o.Band == wire.BandOK) && (metrics.Band == "" || metrics.Band == wire.BandOK && work.State == Unread):
		return wire.Observation{}
	case late && work.State == Busy && now.Before(work.Until):
		o.Band, o.Answer = wire.BandOK, 0
		o.Detail = "it answers late, but gets work done"
		o.Progress.Says = wire.ProgressBusy
	case metrics.Band != "" && metrics.Band != wire.BandOK && metrics.Band != wire.BandLossy && health.Band != metrics.Band:
		o.Progress = wire.Progress{Says: wire.ProgressUnknown, Detail: unread(metrics)}
	}
	return o
}

// gone reports whether a server accepts no connections.
func gone(b wire.Band) bool { return b == wire.BandRefused || b == wire.BandUnreachable }

// unread says why there are no metrics.
func unread(metrics wire.Observation) string {
	const port = "set servers.probe.progress.port to the port of its metrics"
	switch metrics.Band {
	case wire.BandUnasked:
		return metrics.Detail
	case wire.BandRefused:
		return "nothing listens on " + metrics.Address + " for metrics: " + port
	case wire.BandUnreachable:
		return "agents can't reach " + metrics.Address + " for metrics: allow it in your network policies, or " + port
	}
	return "it doesn't send its metrics within servers.probe.progress.stalledAfter: set servers.probe.progress.path to a shorter page"
}
