package assess

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file finds the culprit in a chain of calls. A pod whose clients suffer may only be waiting for a pod that it
// calls, its callee. Taking it out of service would then remove a healthy pod, and hide the faulty one.
//
// traceCalls begins at the pods that stand out, and follows the callers that their severers report. So it costs nothing
// while all is well, and otherwise grows with the troubled pods and their callers.

const (
	// blameAftermath is how long a caller stays excused after its callee's trouble, because its counts still have that time.
	blameAftermath = wire.RequestWindow + 5*time.Second
	// blamePatience is how long a caller waits for help to arrive, and how long a callee's trouble counts as new.
	blamePatience = time.Minute
)

// tracedPod is what traceCalls needs to know about a watched pod.
type tracedPod struct {
	// Name and Presence include the namespace.
	Name, Presence string
	// Peers is the number of other pods in its Presence.
	Peers int
	verdict.Trouble
	// GetsHelp is true while Rollcall moves the pod's clients, or is about to decide on that.
	GetsHelp bool
	// CanLeave is false if Rollcall wouldn't take the pod out of service anyway.
	CanLeave bool
	Callers  wire.Callers
}

// blame is the result for a pod that stands out, or suffers from a callee.
type blame struct {
	// Symptom is empty during the aftermath. Since is when the pod began to stand out, or else to suffer.
	Symptom   verdict.Symptom
	Since     time.Time
	StandsOut bool
	// IsCertain is true if users should see the finding.
	IsCertain bool
	// Callee is the pod that explains the symptom. It is empty for a culprit.
	Callee string
	// The pod must stay in service until ExcusedUntil.
	ExcusedUntil time.Time
}

// blames has the findings by pod. It is never changed in place.
type blames map[string]blame

// tracer has the state of one call of traceCalls.
type tracer struct {
	now         time.Time
	last, found blames
	podAt       func(ip string) *tracedPod
	// callersOfSuspects has the pods that call any suspect, by their Presence and the suspect's.
	callersOfSuspects map[callLink]map[string]bool
}

// callLink leads from one Presence to another.
type callLink struct{ from, to string }

// traceCalls returns the new findings. suspects are all pods that stand out. podAt returns the pod with an address, or
// nil.
func traceCalls(now time.Time, last blames, suspects []tracedPod, podAt func(ip string) *tracedPod) blames {
	if len(last)+len(suspects) == 0 {
		return nil
	}
	t := tracer{now: now, last: last, found: blames{}, podAt: podAt, callersOfSuspects: map[callLink]map[string]bool{}}
	for _, culprit := range t.likelyCulpritsFirst(suspects) {
		if _, isExplained := t.found[culprit.Name]; !isExplained {
			t.blame(culprit)
		}
	}
	for name, f := range last {
		if _, isFound := t.found[name]; !isFound && now.Before(f.ExcusedUntil) {
			t.found[name] = blame{Callee: f.Callee, ExcusedUntil: f.ExcusedUntil}
		}
	}
	return t.found
}

// likelyCulpritsFirst puts the suspects first that no other suspect explains. The others then become culprits only if they
// call each other in a circle.
func (t *tracer) likelyCulpritsFirst(suspects []tracedPod) []tracedPod {
	for i := range suspects {
		for _, caller := range t.callersOf(&suspects[i]) {
			l := callLink{caller.Presence, suspects[i].Presence}
			if t.callersOfSuspects[l] == nil {
				t.callersOfSuspects[l] = map[string]bool{}
			}
			t.callersOfSuspects[l][caller.Name] = true
		}
	}
	hasCallee := map[string]bool{}
	for i := range suspects {
		for _, caller := range t.callersOf(&suspects[i]) {
			hasCallee[caller.Name] = hasCallee[caller.Name] || t.explains(&suspects[i], caller)
		}
	}
	return slices.SortedFunc(slices.Values(suspects), func(a, b tracedPod) int {
		return cmp.Or(trueFirst(!hasCallee[a.Name], !hasCallee[b.Name]), trueFirst(a.GetsHelp, b.GetsHelp),
			trueFirst(a.IsConfirmed, b.IsConfirmed), t.since(&a).Compare(t.since(&b)), cmp.Compare(a.Name, b.Name))
	})
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// blame adds the findings on a culprit, and on all pods that suffer from it, tier by tier.
func (t *tracer) blame(culprit tracedPod) {
	t.add(&culprit, nil)
	chain := []tracedPod{culprit}
	for i := 0; i < len(chain); i++ {
		callee := chain[i]
		for _, caller := range t.callersOf(&callee) {
			if _, isFound := t.found[caller.Name]; !isFound && t.explains(&callee, caller) {
				t.add(caller, &callee)
				chain = append(chain, *caller)
			}
		}
	}
	isCertain := slices.ContainsFunc(chain, func(p tracedPod) bool { return p.IsConfirmed })
	for _, p := range chain {
		f := t.found[p.Name]
		f.IsCertain = isCertain
		t.found[p.Name] = f
	}
}

// add records the finding on a pod. callee is nil for a culprit. The pod's own callers wait with it, so add can set GetsHelp.
func (t *tracer) add(p, callee *tracedPod) {
	f := blame{Symptom: p.Symptom, Since: t.since(p), StandsOut: p.StandsOut}
	if last := t.last[p.Name]; t.now.Before(last.ExcusedUntil) && !p.HasOwnCause {
		f.Callee, f.ExcusedUntil = last.Callee, last.ExcusedUntil
	}
	needsItsPlace := false
	if callee != nil {
		// Leaving helps only if the peers use better callees. If a pod serves nobody, the planner checks that they work.
		needsItsPlace = !p.CanLeave || (callee.Peers == 0 || t.doPeersCallSuspects(p, callee)) && !p.ServesNobody
		hasPatience := !p.CanLeave || !p.StandsOut || t.now.Sub(f.Since) < blamePatience
		f.Callee = callee.Name
		if callee.StandsOut && hasPatience && (callee.GetsHelp || needsItsPlace) {
			f.ExcusedUntil = t.now.Add(blameAftermath)
		}
	}
	if t.now.Before(f.ExcusedUntil) {
		p.GetsHelp = !needsItsPlace || callee.GetsHelp
	}
	t.found[p.Name] = f
}

// explains reports whether a callee can be the cause of its caller's symptom.
func (t *tracer) explains(callee, caller *tracedPod) bool {
	switch {
	case caller.Symptom == "" || caller.HasOwnCause:
		return false
	case callee.StandsOut && !callee.IsConfirmed && t.now.Sub(t.since(callee)) >= blamePatience: // it will never be confirmed
		return false
	case !caller.StandsOut:
		return true
	}
	// If one caller differs from its peers, its callee must differ too. An old trouble that they all share isn't the reason.
	isOld := t.since(caller).Sub(t.since(callee)) >= blamePatience
	return callee.StandsOut && (!isOld || !t.doPeersCallSuspects(caller, callee))
}

// doPeersCallSuspects reports whether most peers of a caller use its callee too, or a peer of that which is no better.
func (t *tracer) doPeersCallSuspects(caller, callee *tracedPod) bool {
	return 2*(len(t.callersOfSuspects[callLink{caller.Presence, callee.Presence}])-1) > caller.Peers
}

// callersOf leaves out a pod's own peers, whose connections replicate or gossip.
func (t *tracer) callersOf(p *tracedPod) (callers []*tracedPod) {
	for ip := range p.Callers.All() {
		if caller := t.podAt(ip); caller != nil && caller.Presence != p.Presence {
			callers = append(callers, caller)
		}
	}
	return callers
}

func (t *tracer) since(p *tracedPod) time.Time {
	if last := t.last[p.Name]; last.Symptom != "" && last.StandsOut == p.StandsOut {
		return last.Since
	}
	return t.now
}
