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

// Observers classify answers as ok, slow or hung with the settings that they had at the time. A replay with a
// different answer time limit or window must therefore work out what they would have reported. The recording
// allows this: observers report the answer time whenever it has doubled, and they report when a server
// stopped answering.

// probeLimitChange holds the observers' probe limits from the recording, and the changed limits for the
// replay.
type probeLimitChange struct{ recorded, changed probe.Limits }

func probeLimits(o v1alpha1.OverloadSpec) probe.Limits {
	return probe.Limits{AnswerTime: o.AnswerTime.Duration, Window: o.Window.Duration}
}

// timedObservation is an observation, and when the controller gets it.
type timedObservation struct {
	receivedAt time.Time
	key        record.ObservationKey
	record.Observation
}

// rejudgeObservations returns the reports that observers would have sent with the changed probe limits,
// oldest first. unsure is the set of servers whose recorded answer times are too imprecise to tell whether
// they exceed the new limit.
func (r *Recording) rejudgeObservations(limitsByServer map[string]probeLimitChange) (all []timedObservation, unsure map[string]bool) {
	last := map[record.ObservationKey]int{} // index of each observer's latest report in the result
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
			if rejudged.rejudgeWithLimits(l) {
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

// rejudgeWithLimits changes the observation to what the observer would have reported with the changed probe
// limits. It returns true if the recorded answer time is too imprecise to tell whether it exceeds the new
// limit.
func (r *timedObservation) rejudgeWithLimits(l probeLimitChange) (unsure bool) {
	took, late := time.Duration(r.AnswerTimeMicros)*time.Microsecond, l.changed.AnswerTime
	switch {
	case r.Progress.State != "" || wire.ErrorResponseOf(r.Result, r.Detail) != "":
	case r.Result == wire.ProbeHung:
		if extra := l.changed.HungAfter() - l.recorded.HungAfter(); extra != 0 {
			r.receivedAt = r.receivedAt.Add(extra)
			r.Detail = fmt.Sprintf("the oldest question has been unanswered for %.2fs, although the kernel acknowledged it", l.changed.HungAfter().Seconds())
		}
	case r.Result == wire.ProbeSlow && (took == 0 || took > late):
		r.receivedAt = r.receivedAt.Add(l.changed.Window - l.recorded.Window)
	case r.Result == wire.ProbeSlow:
		r.Result, r.Detail = wire.ProbeOK, ""
	case r.Result == wire.ProbeOK && took > late:
		// The recorded median answer time rose half a window after the server slowed down. With the new
		// limits, observers would report the server as slow one full new window after it slowed down.
		r.receivedAt = r.receivedAt.Add(l.changed.Window - l.recorded.Window/2)
		r.Result, r.Detail = wire.ProbeSlow, fmt.Sprintf("answers took %v, which is longer than %v", took.Round(time.Millisecond), late)
	case r.Result == wire.ProbeOK:
		return late < l.recorded.AnswerTime && late < max(2*took, wire.MinReportedAnswerTime)
	}
	return false
}
