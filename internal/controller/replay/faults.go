package replay

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// brief is the longest time for a false alarm: the server answers again within this time after it was
// detected as failed.
const brief = 5 * time.Second

// subject is a server or a node.
type subject struct {
	name string
	node bool
}

// faults has all failures that were detected. open has the index of each failure that hasn't ended, and by
// has the index of the failure that each Failover belongs to.
type faults struct {
	all  []Fault
	open map[subject]int
	by   map[string]int
}

// judged notes the state of a server or a node.
func (f *faults) judged(of subject, now time.Time, v verdict.Verdict) {
	i, open := f.open[of]
	switch {
	case v.State.IsFailed() && !open:
		if v.DetectedAt.IsZero() { // a node may have none
			v.DetectedAt = v.Since
		}
		f.open[of] = len(f.all)
		f.all = append(f.all, Fault{
			About: of.name, Node: of.node, Began: v.DetectedAt, Found: v.Since, State: string(v.State), Reason: v.Reason, Message: v.Message,
			incarnation: v.Incarnation,
		})
	case !open:
	case !v.State.IsFailed():
		f.ended(of, now)
	case !v.RecoveringSince.IsZero() && f.all[i].FalseAlarm == "":
		f.all[i].answered(v)
	}
}

// answered notes that a server answers again. If it does so soon, by itself, the alarm was false. A server that was
// only slow may answer in time because clients have left it.
func (f *Fault) answered(v verdict.Verdict) {
	took := v.RecoveringSince.Sub(f.Found)
	if took < brief && v.Incarnation == f.incarnation && (f.Reason != verdict.ReasonAnswersLate || !f.left) {
		f.FalseAlarm = fmt.Sprintf("it answered again after %.1fs", took.Seconds())
	}
}

// ended notes that a server or a node has recovered, or is gone.
func (f *faults) ended(of subject, now time.Time) {
	if i, open := f.open[of]; open {
		f.all[i].Ended = now
		delete(f.open, of)
	}
}

// moves counts the clients that a Failover has moved. before is the previous version of the Failover.
func (f *faults) moves(fo, before Failover) {
	i, known := f.by[fo.Name]
	if !known {
		if i, known = f.open[subject{fo.Server, false}]; !known {
			return
		}
		f.by[fo.Name] = i
		f.all[i].Clients += fo.Clients
	}
	f.all[i].Moved += fo.Arrived - before.Arrived
	f.all[i].left = f.all[i].left || fo.Left > 0
}

// began sets when a server began to fail, which is earlier than the first report about it.
func (f *faults) began(server string, at time.Time) {
	if i, open := f.open[subject{server, false}]; open && !at.IsZero() && at.Before(f.all[i].Began) {
		f.all[i].Began = at
	}
}

// began returns when a server began to fail, according to its observers. They report a server that is silent or
// slow only after some time.
func began(e *verdict.ServerEvidence, limits v1alpha1.OverloadSpec) (first time.Time) {
	for i := range e.Observations {
		o := &e.Observations[i]
		at := o.FirstSeenAt
		switch wire.ProbeResult(o.Result) {
		case wire.ProbeHung:
			at = at.Add(-probe.Limits{AnswerTime: limits.AnswerTime.Duration}.HangTimeout())
		case wire.ProbeUnreachable:
			at = at.Add(-probe.MinHangTimeout)
		case wire.ProbeSlow:
			at = at.Add(-limits.Window.Duration)
		case wire.ProbeRefused:
		default:
			continue
		}
		first = timing.Earliest(first, at)
	}
	return first
}
