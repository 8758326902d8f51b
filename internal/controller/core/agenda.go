package core

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// echo is how long a watch may take to show a change that this controller has made. Until then, the
// controller doesn't repeat the change. It also waits this long before it repeats a failed effect.
const echo = 2 * time.Second

// agenda remembers which effects are in progress, by key. So the rest of the package can ask for the
// same effect in every decision until it is no longer needed.
type agenda map[string]*job

type job struct {
	of effect.Effect `snapshot:"of"`
	// until is when the same effect may begin again. It is zero while the effect is in progress.
	until   time.Time `snapshot:"until"`
	stopped bool      `snapshot:"stopped"`
}

// plan compares the wanted effects with those in progress. It returns the effects to start, and the
// keys of those to stop. Some effects have to wait: held is when the first of them may begin.
func (a agenda) plan(now time.Time, wanted []effect.Effect) (start []effect.Effect, stop []string, held time.Time) {
	asked := make(map[string]bool, len(wanted))
	for _, e := range wanted {
		if announces(e) {
			start = append(start, e)
			continue
		}
		k := e.Key()
		if asked[k] {
			continue
		}
		asked[k] = true
		j := a[k]
		switch {
		case j == nil, !j.until.IsZero() && (!now.Before(j.until) || !reflect.DeepEqual(j.of, e)):
			a[k] = &job{of: e}
			start = append(start, e)
		case !j.until.IsZero():
			held = timing.Earliest(held, j.until)
		case !j.stopped && !reflect.DeepEqual(j.of, e) && !status(e): // the new effect begins when the old one has ended
			j.stopped = true
			stop = append(stop, k)
		}
	}
	for k, j := range a {
		switch {
		case asked[k]:
		case j.until.IsZero() && !j.stopped:
			j.stopped = true
			stop = append(stop, k)
		case !j.until.IsZero() && !now.Before(j.until):
			delete(a, k)
		}
	}
	slices.SortStableFunc(start, func(a, b effect.Effect) int {
		return cmp.Or(cmp.Compare(urgency(a), urgency(b)), cmp.Compare(a.Key(), b.Key()))
	})
	slices.Sort(stop)
	return start, stop, held
}

// ended notes the result of an effect.
func (a agenda) ended(now time.Time, r effect.Result) {
	j := a[r.Effect.Key()]
	if j == nil {
		return
	}
	if j.stopped || !r.Failed() && answers(r.Effect.Effect) {
		delete(a, r.Effect.Key())
		return
	}
	j.until = now.Add(echo)
}

// status tells whether an effect writes a status. It isn't stopped if the status changes again in the
// meantime. While a zone fails, a status changes faster than the API server answers, so the condition
// Frozen would only be written after the last change.
func status(e effect.Effect) bool {
	switch e.(type) {
	case effect.WritePresenceStatus, effect.WriteFailoverStatus:
		return true
	}
	return false
}

// urgency sorts effects that begin together. First come those that clients of a failed server wait for. The
// status of a Presence says whether failover is stopped, so it comes before hundreds of other changes that are
// each about one server or node.
func urgency(e effect.Effect) int {
	switch e.(type) {
	case effect.CreateFailover, effect.PutDirective, effect.SetAcceptingLabel, effect.SetReadinessGate, effect.SetOutOfService:
		return 0
	case effect.WritePresenceStatus:
		return 1
	}
	return 2
}

// announces tells whether an effect only writes to the log or sends an Event. Such effects have no
// result.
func announces(e effect.Effect) bool {
	switch e.(type) {
	case effect.Event, effect.StateChanged:
		return true
	}
	return false
}

// answers tells whether the result of an effect contains everything that the controller needs. After
// other effects, it waits until a watch shows the change.
func answers(e effect.Effect) bool {
	switch e.(type) {
	case effect.CreateFailover, effect.WriteFailoverStatus, effect.WritePresenceStatus, effect.CountSessions, effect.ListServerInstances, effect.ExpireOrphans,
		effect.CheckPermission, effect.ReadWorkloadSelector, effect.TestAdmission:
		return true
	}
	return false
}
