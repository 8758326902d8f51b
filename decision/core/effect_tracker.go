package core

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// effectRepeatDelay is how long the controller waits before it repeats an effect that has ended. After a
// success, the delay gives the watch time to show the change. After a failure, it is the retry backoff.
const effectRepeatDelay = 2 * time.Second

// effectTracker tracks the effects in progress, by key, and deduplicates them. Callers can therefore request
// the same effect in every decision until they no longer need it.
type effectTracker map[string]*trackedEffect

type trackedEffect struct {
	effect effect.Effect
	// earliestRepeatAt is when the same effect may begin again. It is zero while the effect is in progress.
	earliestRepeatAt time.Time
	stopRequested    bool
}

// diff compares the wanted effects with the effects in progress. It returns the effects to start, and the
// keys of the effects to stop. An effect that has just ended isn't restarted at once. nextRepeatAt is the
// earliest time at which such an effect may start again.
func (t effectTracker) diff(now time.Time, wanted []effect.Effect) (start []effect.Effect, stop []string, nextRepeatAt time.Time) {
	wantedKeys := make(map[string]bool, len(wanted))
	for _, e := range wanted {
		if isNotification(e) {
			start = append(start, e)
			continue
		}
		k := e.Key()
		if wantedKeys[k] {
			continue
		}
		wantedKeys[k] = true
		tracked := t[k]
		switch {
		case tracked == nil, !tracked.earliestRepeatAt.IsZero() && (!now.Before(tracked.earliestRepeatAt) || !reflect.DeepEqual(tracked.effect, e)):
			t[k] = &trackedEffect{effect: e}
			start = append(start, e)
		case !tracked.earliestRepeatAt.IsZero():
			nextRepeatAt = timing.Earliest(nextRepeatAt, tracked.earliestRepeatAt)
		case !tracked.stopRequested && !reflect.DeepEqual(tracked.effect, e) && (!isStatusWrite(e) || withdrawsOrder(tracked.effect, e)):
			// The wanted effect differs from the one in progress. Stop the old effect. The new one begins when the
			// old one has ended.
			tracked.stopRequested = true
			stop = append(stop, k)
		}
	}
	for k, tracked := range t {
		switch {
		case wantedKeys[k]:
		case tracked.earliestRepeatAt.IsZero() && !tracked.stopRequested:
			tracked.stopRequested = true
			stop = append(stop, k)
		case !tracked.earliestRepeatAt.IsZero() && !now.Before(tracked.earliestRepeatAt):
			delete(t, k)
		}
	}
	slices.SortStableFunc(start, compareEffects)
	slices.Sort(stop)
	return start, stop, nextRepeatAt
}

// handleResult records that an effect has ended.
func (t effectTracker) handleResult(now time.Time, r effect.Result) {
	tracked := t[r.Request.Key()]
	if tracked == nil {
		return
	}
	if tracked.stopRequested || !r.Failed() && needsNoWatchConfirmation(r.Request.Effect) {
		delete(t, r.Request.Key())
		return
	}
	tracked.earliestRepeatAt = now.Add(effectRepeatDelay)
}

// isStatusWrite reports whether an effect writes the status of an object. A status write isn't cancelled when
// the wanted status changes again. During a zone failure, the status changes faster than the API server
// answers, so cancelling would delay the Frozen condition until the changes stop.
func isStatusWrite(e effect.Effect) bool {
	switch e.(type) {
	case effect.WritePresenceStatus, effect.WriteFailoverStatus:
		return true
	}
	return false
}

// withdrawsOrder reports whether the old effect would write a batched order that is no longer wanted, or was queued
// before the stored order became stale. That write may still wait for its turn.
func withdrawsOrder(old, wanted effect.Effect) bool {
	a, isStatus := old.(effect.WriteFailoverStatus)
	b, _ := wanted.(effect.WriteFailoverStatus)
	return isStatus && (b.ReplacesStaleOrder && !a.ReplacesStaleOrder || failover.WithdrawsBatchedOrder(&a.Failover.Status, &b.Failover.Status))
}

// compareEffects orders the effects of a decision.
func compareEffects(a, b effect.Effect) int {
	return cmp.Or(cmp.Compare(effectPriority(a), effectPriority(b)), cmp.Compare(a.Key(), b.Key()))
}

// effectPriority returns the order in which simultaneous effects start, lowest value first. Effects that move
// the clients of a failed pod come first. Presence statuses come second, ahead of hundreds of per-server
// and per-node changes, because they show users whether failover is stopped.
func effectPriority(e effect.Effect) int {
	switch e.(type) {
	case effect.CreateFailover, effect.PutDirective, effect.SetAcceptingLabel, effect.SetReadinessGate, effect.SetOutOfService:
		return 0
	case effect.WritePresenceStatus:
		return 1
	}
	return 2
}

// isNotification reports whether an effect only writes to the log or sends an Event. Such effects have no
// result.
func isNotification(e effect.Effect) bool {
	switch e.(type) {
	case effect.Event, effect.StateChanged:
		return true
	}
	return false
}

// needsNoWatchConfirmation reports whether the result of an effect contains everything that the controller needs.
// After any other effect, the controller waits until a watch shows the change.
func needsNoWatchConfirmation(e effect.Effect) bool {
	switch e.(type) {
	case effect.CreateFailover, effect.WriteFailoverStatus, effect.WritePresenceStatus, effect.CountSessions, effect.ListServerInstances, effect.ExpireOrphans,
		effect.CheckPermission, effect.ReadWorkloadSelector, effect.TestAdmission, effect.TestEviction:
		return true
	}
	return false
}
