package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// identityConvert is the convert function of applyUpdate for records that need no conversion.
func identityConvert[V any](_ string, _ V, _ bool, v V) V { return v }

// UpdateDirectives applies changes of the directives to servers.
func (c *Cache) UpdateDirectives(now time.Time, u record.WatchUpdate[string, record.Directive]) {
	applyUpdate(c.directives, u, identityConvert)
	c.markSynced(now, watchDirectives, u.Reset)
}

// UpdateFallbackAssignments applies changes of the fallback observers, which replace missing agents.
func (c *Cache) UpdateFallbackAssignments(now time.Time, u record.WatchUpdate[string, record.FallbackProbeAssignment]) {
	applyUpdate(c.fallbackAssignments, u, identityConvert)
	c.markSynced(now, watchFallbackAssignments, u.Reset)
}

// UpdatePendingFailbacks applies changes of the records about servers that should get clients back. The clock
// of the leader that wrote them may be ahead, so times in the future are replaced by the current time.
func (c *Cache) UpdatePendingFailbacks(now time.Time, u record.WatchUpdate[string, record.PendingFailback]) {
	applyUpdate(c.pendingFailbacks, u, func(_ string, _ record.PendingFailback, _ bool, d record.PendingFailback) record.PendingFailback {
		if d.RecoveredAt.After(now) {
			d.RecoveredAt = now
		}
		return d
	})
	c.markSynced(now, watchPendingFailbacks, u.Reset)
}

// UpdateFlapPenalties applies changes of the servers' penalties. Like UpdatePendingFailbacks, it corrects times
// that are in the future.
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

// UpdateFailoverPause applies a change of the pause that `rollcall pause` sets.
func (c *Cache) UpdateFailoverPause(now time.Time, u record.WatchUpdate[string, record.FailoverPause]) {
	if u.Reset || len(u.Deleted) > 0 {
		c.failoverPause = nil
	}
	for _, p := range u.Put {
		c.failoverPause = &p
	}
	c.markSynced(now, watchFailoverPause, u.Reset)
}

// Paused returns the record with which a user has stopped all actions, or nil.
func (c *Cache) Paused() *record.FailoverPause { return c.failoverPause }

// Directives returns the directives in etcd, by server.
func (c *Cache) Directives() map[string]record.Directive { return c.directives }

// FallbackAssignments returns the fallback observers, by server.
func (c *Cache) FallbackAssignments() map[string]record.FallbackProbeAssignment {
	return c.fallbackAssignments
}

// PendingFailbacks returns the servers that should get clients back.
func (c *Cache) PendingFailbacks() map[string]record.PendingFailback { return c.pendingFailbacks }

// FlapPenalties returns the servers' penalties for frequent failures, by server.
func (c *Cache) FlapPenalties() map[string]record.FlapPenalty { return c.flapPenalties }

// isObserverOnline reports whether the observer that sent a report about a server still runs. An agent must be
// online. Any other observer must be assigned to the server, with the process that sent the report.
func (c *Cache) isObserverOnline(now time.Time, observer verdict.Observer, server string, bootTime int64, isFailing ServerFailingFunc) bool {
	if observer.IsAgent() {
		return c.isAgentOnline(now, observer.Name, isFailing)
	}
	for _, s := range c.fallbackAssignments[server].Observers {
		if s.Name != observer.Name || s.BootTime != bootTime {
			continue
		}
		name, isServer := record.ParseServerObserverName(s.Name)
		if !isServer {
			return true // the observer is a controller; package judge checks that it is the leader
		}
		observing := c.servers[name]
		return observing != nil && observing.hasLiveRecord && observing.record.ObserverBootTime == bootTime
	}
	return false
}
