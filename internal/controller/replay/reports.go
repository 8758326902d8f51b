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

// limits are the settings that observers use: as recorded, and in this run.
type limits struct{ was, now probe.Limits }

func limitsOf(o v1alpha1.OverloadSpec) probe.Limits {
	return probe.Limits{AnswerTime: o.AnswerTime.Duration, Window: o.Window.Duration}
}

// report is an observation, and when the controller gets it.
type report struct {
	at  time.Time
	key record.ObservationKey
	record.Observation
}

// reports returns what observers would have reported about the servers with other limits, oldest first. unsure are
// the servers whose answer times were recorded too roughly to decide.
func (r *Recording) reports(of map[string]limits) (all []report, unsure map[string]bool) {
	last := map[record.ObservationKey]int{} // the last report of each observer, in all
	unsure = map[string]bool{}
	for _, e := range r.entries {
		in, ok := e.Input.(core.Observations)
		if !ok {
			continue
		}
		for key, o := range in.Put {
			l, other := of[key.Server]
			if !other {
				continue
			}
			would := report{e.At, key, o}
			if would.judge(l) {
				unsure[key.Server] = true
			}
			if i, known := last[key]; known && !all[i].at.Before(would.at) {
				all[i].at = time.Time{} // the server changed again before the observer would have reported this
			}
			last[key] = len(all)
			all = append(all, would)
		}
	}
	all = slices.DeleteFunc(all, func(r report) bool { return r.at.IsZero() })
	slices.SortStableFunc(all, func(a, b report) int { return a.at.Compare(b.at) })
	return all, unsure
}

// judge changes a report to what the observer would have said with other limits. It returns true if the recording
// doesn't say exactly enough how long answers took.
func (r *report) judge(l limits) (unsure bool) {
	took, late := time.Duration(r.AnswerMicros)*time.Microsecond, l.now.AnswerTime
	switch {
	case r.Progress.State != "" || wire.AnsweredError(r.Result, r.Detail) != "":
	case r.Result == wire.ProbeHung:
		if more := l.now.HangTimeout() - l.was.HangTimeout(); more != 0 {
			r.at = r.at.Add(more)
			r.Detail = fmt.Sprintf("the oldest question has been unanswered for %.2fs, although the kernel acknowledged it", l.now.HangTimeout().Seconds())
		}
	case r.Result == wire.ProbeSlow && (took == 0 || took > late):
		r.at = r.at.Add(l.now.Window - l.was.Window)
	case r.Result == wire.ProbeSlow:
		r.Result, r.Detail = wire.ProbeOK, ""
	case r.Result == wire.ProbeOK && took > late:
		// This median rose after half of the recorded window. With other limits, observers report the server
		// after the whole new window.
		r.at = r.at.Add(l.now.Window - l.was.Window/2)
		r.Result, r.Detail = wire.ProbeSlow, fmt.Sprintf("answers took %v, which is longer than %v", took.Round(time.Millisecond), late)
	case r.Result == wire.ProbeOK:
		return late < l.was.AnswerTime && late < max(2*took, wire.MinReportedAnswerTime)
	}
	return false
}
