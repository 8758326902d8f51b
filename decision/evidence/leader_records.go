package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// identityConvert returns a record unchanged. It is passed to applyUpdate for records that are cached as they
// are.
func identityConvert[V any](_ string, _ V, _ bool, v V) V { return v }

// UpdateDirectives updates the cached directives, which send the clients of pods away.
func (c *Cache) UpdateDirectives(now time.Time, u record.WatchUpdate[string, record.Directive]) {
	applyUpdate(c.directives, u, identityConvert)
	c.markSynced(now, watchDirectives, u.Reset)
}

// UpdateFallbackAssignments updates the cached lists of observers that probe a pod in place of missing
// agents.
func (c *Cache) UpdateFallbackAssignments(now time.Time, u record.WatchUpdate[string, record.FallbackProbeAssignment]) {
	applyUpdate(c.fallbackAssignments, u, identityConvert)
	c.areObserversPruned = false
	c.markSynced(now, watchFallbackAssignments, u.Reset)
}

// UpdatePendingFailbacks updates the cached records of recovered pods that are waiting for clients to be
// moved back. It replaces times in the future with the current time, because the clock of the leader that
// wrote them may be ahead.
func (c *Cache) UpdatePendingFailbacks(now time.Time, u record.WatchUpdate[string, record.PendingFailback]) {
	applyUpdate(c.pendingFailbacks, u, func(_ string, _ record.PendingFailback, _ bool, d record.PendingFailback) record.PendingFailback {
		if d.RecoveredAt.After(now) {
			d.RecoveredAt = now
		}
		return d
	})
	c.markSynced(now, watchPendingFailbacks, u.Reset)
}

// UpdateFlapPenalties updates the cached penalties that pods get for repeated failures. It corrects times
// in the future, because the clock of the leader that wrote them may be ahead.
func (c *Cache) UpdateFlapPenalties(now time.Time, u record.WatchUpdate[string, record.FlapPenalty]) {
	applyUpdate(c.flapPenalties, u, func(_ string, _ record.FlapPenalty, _ bool, p record.FlapPenalty) record.FlapPenalty {
		if ahead := p.FailedAt.Sub(now); ahead > 0 {
			p.FailedAt = now
			if !p.SuppressedUntil.IsZero() {
				p.SuppressedUntil = p.SuppressedUntil.Add(-ahead)
			}
		}
		return p
	})
	c.markSynced(now, watchFlapPenalties, u.Reset)
}

// UpdateFailoverPause updates the cached record that `rollcall pause` writes to stop all actions.
func (c *Cache) UpdateFailoverPause(now time.Time, u record.WatchUpdate[string, record.FailoverPause]) {
	if u.Reset || len(u.Deleted) > 0 {
		c.failoverPause = nil
	}
	for _, p := range u.Put {
		c.failoverPause = &p
	}
	c.markSynced(now, watchFailoverPause, u.Reset)
}

// Paused returns the record that `rollcall pause` has written, or nil if Rollcall isn't paused.
func (c *Cache) Paused() *record.FailoverPause { return c.failoverPause }

// Directives returns the directives in etcd, by pod.
func (c *Cache) Directives() map[string]record.Directive { return c.directives }

// FallbackAssignments returns, for each pod, the observers that probe it in place of missing agents.
func (c *Cache) FallbackAssignments() map[string]record.FallbackProbeAssignment {
	return c.fallbackAssignments
}

// PendingFailbacks returns the recovered pods that are waiting for clients to be moved back to them.
func (c *Cache) PendingFailbacks() map[string]record.PendingFailback { return c.pendingFailbacks }

// FlapPenalties returns the pods' penalties for frequent failures, by pod.
func (c *Cache) FlapPenalties() map[string]record.FlapPenalty { return c.flapPenalties }

// isObserverOnline reports whether the observer that sent a report about a pod is still running. An agent
// must have an online session. A fallback observer must still be assigned to the pod, and must not have
// restarted since the report.
func (c *Cache) isObserverOnline(now time.Time, observer verdict.Observer, pod string, bootTime int64, isFailing ServerFailingFunc) bool {
	if observer.IsAgent() {
		return c.isAgentOnline(now, observer.Name, isFailing)
	}
	for _, s := range c.fallbackAssignments[pod].Observers {
		if s.Name != observer.Name || s.BootTime != bootTime {
			continue
		}
		name, isServer := record.ParseServerObserverName(s.Name)
		if !isServer {
			return true // the observer is a controller; package assess checks that it is the leader
		}
		observing := c.servers[name]
		return observing != nil && observing.hasLiveRecord && observing.record.ObserverBootTime == bootTime
	}
	return false
}
