package explain

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// change is one possible change of the evidence, for example that an observer gets answers again.
type change struct {
	kind kind
	// observer is the name of the observer whose report changes. It is empty for other evidence.
	observer string
	// apply makes the change.
	apply func(*verdict.ServerEvidence)
}

// kind is the kind of a change. words.phrase describes each kind.
type kind int

const (
	saysHung kind = iota
	saysRefused
	saysOK
	queueLate
	clientsLeave
	recordExpires
	recordRenewed
	queueInTime
	clientsStay
	podReady
	podResumed
)

// changes describes in sentences what would change the server's status. It changes the
// evidence and lets internal/controller/verdict decide again, so the sentences always match the rules.
func changes(x Explanation) []string {
	var l []string
	w := words{x}
	if !x.Verdict.Recovering.IsZero() {
		at := x.Verdict.Recovering.Add(x.Policy.Recovery)
		l = append(l, w.trusted(at, x.judge(x.Evidence, at, x.Verdict).State))
	}
	for _, target := range []verdict.State{verdict.Overloaded, verdict.Dead} {
		if target == x.Verdict.State || x.Verdict.State == verdict.Dead {
			continue
		}
		reached := func(all []change) bool { return x.judge(x.with(all), x.World.Now, x.Verdict).State == target }
		if ways := singles(x.worse(target), reached); len(ways) > 0 {
			l = append(l, w.any(target, ways))
		} else if set := smallest(x.worse(target), reached); len(set) > 0 {
			l = append(l, w.all(target, set))
		}
	}
	if x.Verdict.State != verdict.Alive && x.Verdict.Recovering.IsZero() {
		at := x.World.Now.Add(x.Policy.Recovery)
		last := func(all []change) (now, later verdict.State) {
			e := x.with(all)
			first := x.judge(e, x.World.Now, x.Verdict)
			return first.State, x.judge(e, at, first).State
		}
		set := smallest(x.better(), func(all []change) bool { _, s := last(all); return s == verdict.Alive })
		if len(set) > 0 {
			now, _ := last(set)
			l = append(l, w.alive(set, now != verdict.Alive))
		}
	}
	return append(l, w.standing()...)
}

// judge returns what internal/controller/verdict would decide about this server, for the given evidence,
// time and previous verdict.
func (x Explanation) judge(e verdict.ServerEvidence, at time.Time, last verdict.Verdict) verdict.Verdict {
	w := x.World
	w.Now = at
	j := verdict.Servers(w, x.Policy, []verdict.ServerEvidence{e}, map[string]verdict.Verdict{e.Name: last}, x.Brake)
	return j.Verdicts[e.Name]
}

// with returns a copy of the evidence with the changes applied.
func (x Explanation) with(all []change) verdict.ServerEvidence {
	e := x.Evidence
	e.Observations = slices.Clone(e.Observations)
	for _, c := range all {
		c.apply(&e)
	}
	return e
}

// worse returns the changes that can lead to target, which is Overloaded or Dead.
func (x Explanation) worse(target verdict.State) []change {
	var l []change
	kind, band := saysHung, wire.ProbeHung
	if target == verdict.Dead {
		kind, band = saysRefused, wire.ProbeRefused
	}
	for _, o := range x.Evidence.Assigned {
		l = append(l, x.says(o, kind, band))
	}
	if target == verdict.Overloaded {
		l = append(l,
			change{kind: queueLate, apply: func(e *verdict.ServerEvidence) { e.QueueDelay = x.Policy.AnswerTime + time.Millisecond }},
			change{kind: clientsLeave, apply: func(e *verdict.ServerEvidence) { e.LeftLate = leftLateLimit(e) }},
		)
	}
	return append(l, change{kind: recordExpires, apply: func(e *verdict.ServerEvidence) { e.Lease = verdict.LeaseGone }})
}

// better returns all changes that can lead to Alive.
func (x Explanation) better() []change {
	l := []change{
		{kind: recordRenewed, apply: func(e *verdict.ServerEvidence) { e.Lease = verdict.LeaseLive }},
		{kind: queueInTime, apply: func(e *verdict.ServerEvidence) {
			e.QueueDelay = 0
			for i := range e.Observations {
				e.Observations[i].QueueDelay = 0
			}
		}},
		{kind: clientsStay, apply: func(e *verdict.ServerEvidence) { e.LeftLate = 0 }},
		{kind: podReady, apply: func(e *verdict.ServerEvidence) { e.Starting = false }},
		{kind: podResumed, apply: func(e *verdict.ServerEvidence) { e.Paused = false }},
	}
	for _, o := range x.Evidence.Assigned {
		l = append(l, x.says(o, saysOK, wire.ProbeOK))
	}
	return l
}

// says returns the change that a healthy observer reports another result, such as wire.ProbeHung.
func (x Explanation) says(who verdict.Observer, kind kind, band wire.ProbeResult) change {
	return change{kind: kind, observer: who.Name, apply: func(e *verdict.ServerEvidence) {
		said := verdict.Observation{
			Observer: who, Band: string(band), Seen: x.World.Now, Incarnation: e.Incarnation, Healthy: true, Online: true,
			Answered: band == wire.ProbeOK,
		}
		for i := range e.Observations {
			if e.Observations[i].Observer.Name != who.Name {
				continue
			}
			if o := &e.Observations[i]; ignored(o, e) == "" && o.Band == string(band) {
				return // It already reports this. Keep the old report, because its time counts.
			}
			said.Answered = said.Answered || e.Observations[i].Answered
			e.Observations[i] = said
			return
		}
		e.Observations = append(e.Observations, said)
	}}
}

// singles returns the changes that are each enough to reach the goal.
func singles(all []change, reached func([]change) bool) []change {
	if reached(nil) {
		return nil
	}
	var ways []change
	for _, c := range all {
		if reached([]change{c}) {
			ways = append(ways, c)
		}
	}
	return ways
}

// smallest returns a set of changes that together reach the goal and are all necessary. Other
// such sets may exist. It returns nothing if the goal can't be reached, or needs no change.
func smallest(all []change, reached func([]change) bool) []change {
	if !reached(all) {
		return nil
	}
	set := slices.Clone(all)
	for i := len(set) - 1; i >= 0; i-- {
		if less := slices.Delete(slices.Clone(set), i, i+1); reached(less) {
			set = less
		}
	}
	return set
}
