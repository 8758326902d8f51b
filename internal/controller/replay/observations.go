package replay

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Observers judge answers themselves, with the settings that are valid at that time. So a replay with another
// answer time or window has to find out what they would have reported. The recording shows how long answers
// took, because observers report the answer time whenever it has doubled. It also shows since when a server
// hasn't answered.

// limitChange has the observers' settings in the recording and in this run.
type limitChange struct{ recorded, changed probe.Limits }

func probeLimits(o v1alpha1.OverloadSpec) probe.Limits {
	return probe.Limits{MaxAnswerTime: o.AnswerTime.Duration, OverloadWindow: o.Window.Duration}
}

// timedObservation is an observation, and when the controller gets it.
type timedObservation struct {
	receivedAt time.Time
	key        record.ObservationKey
	record.Observation
}

// rejudgeObservations returns what observers would have reported about the servers with other limits, oldest
// first. unsure are the servers whose recorded answer times are too coarse to decide.
func (r *Recording) rejudgeObservations(limitsByServer map[string]limitChange) (all []timedObservation, unsure map[string]bool) {
	last := map[record.ObservationKey]int{} // the index in all of each observer's last report
	unsure = map[string]bool{}
	for _, e := range r.entries {
		in, ok := e.Input.(core.ObservationUpdate)
		if !ok {
			continue
		}
		for key, o := range in.Put {
			l, other := limitsByServer[key.Server]
			if !other {
				continue
			}
			rejudged := timedObservation{e.At, key, o}
			if rejudged.applyLimits(l) {
				unsure[key.Server] = true
			}
			if i, known := last[key]; known && !all[i].receivedAt.Before(rejudged.receivedAt) {
				all[i].receivedAt = time.Time{} // drop the earlier report: the server changed again before it would have been sent
			}
			last[key] = len(all)
			all = append(all, rejudged)
		}
	}
	all = slices.DeleteFunc(all, func(r timedObservation) bool { return r.receivedAt.IsZero() })
	slices.SortStableFunc(all, func(a, b timedObservation) int { return a.receivedAt.Compare(b.receivedAt) })
	return all, unsure
}

// applyLimits changes an observation to what the observer would have reported with other limits. It returns
// true if the recorded answer times are too coarse to decide.
func (r *timedObservation) applyLimits(l limitChange) (unsure bool) {
	took, late := time.Duration(r.AnswerMicros)*time.Microsecond, l.changed.MaxAnswerTime
	switch {
	case r.Progress.State != "" || wire.AnsweredError(r.Result, r.Detail) != "":
	case r.Result == wire.ProbeHung:
		if extra := l.changed.HangTimeout() - l.recorded.HangTimeout(); extra != 0 {
			r.receivedAt = r.receivedAt.Add(extra)
			r.Detail = fmt.Sprintf("the oldest question has been unanswered for %.2fs, although the kernel acknowledged it", l.changed.HangTimeout().Seconds())
		}
	case r.Result == wire.ProbeSlow && (took == 0 || took > late):
		r.receivedAt = r.receivedAt.Add(l.changed.OverloadWindow - l.recorded.OverloadWindow)
	case r.Result == wire.ProbeSlow:
		r.Result, r.Detail = wire.ProbeOK, ""
	case r.Result == wire.ProbeOK && took > late:
		// The recorded median rose after half of the recorded window. With the new limits, observers report
		// the server as slow after the whole new window.
		r.receivedAt = r.receivedAt.Add(l.changed.OverloadWindow - l.recorded.OverloadWindow/2)
		r.Result, r.Detail = wire.ProbeSlow, fmt.Sprintf("answers took %v, which is longer than %v", took.Round(time.Millisecond), late)
	case r.Result == wire.ProbeOK:
		return late < l.recorded.MaxAnswerTime && late < max(2*took, wire.MinReportedAnswerTime)
	}
	return false
}
