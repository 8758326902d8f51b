package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// asItIs is for merge, and stores a record unchanged.
func asItIs[V any](_ string, _ V, _ bool, v V) V { return v }

// UpdateDirectives applies changes of the directives to servers.
func (b *Book) UpdateDirectives(now time.Time, u record.WatchUpdate[string, record.Directive]) {
	merge(b.directives, u, asItIs)
	b.arrived(now, fromDirectives, u.Reset)
}

// UpdateAssignments applies changes of the observers that stand in for missing agents.
func (b *Book) UpdateAssignments(now time.Time, u record.WatchUpdate[string, record.FallbackAssignment]) {
	merge(b.assignments, u, asItIs)
	b.arrived(now, fromAssignments, u.Reset)
}

// UpdateDue applies changes of which servers should get clients back. The clock of the leader that
// wrote them may be ahead, so UpdateDue replaces times in the future by the current time.
func (b *Book) UpdateDue(now time.Time, u record.WatchUpdate[string, record.PendingFailback]) {
	merge(b.due, u, func(_ string, _ record.PendingFailback, _ bool, d record.PendingFailback) record.PendingFailback {
		if d.RecoveredAt.After(now) {
			d.RecoveredAt = now
		}
		return d
	})
	b.arrived(now, fromDue, u.Reset)
}

// UpdatePenalties applies changes of the servers' penalties. It corrects times in the future, too.
func (b *Book) UpdatePenalties(now time.Time, u record.WatchUpdate[string, record.FlapPenalty]) {
	merge(b.penalties, u, func(_ string, _ record.FlapPenalty, _ bool, p record.FlapPenalty) record.FlapPenalty {
		if ahead := p.FailedAt.Sub(now); ahead > 0 {
			p.FailedAt = now
			if !p.SuppressedUntil.IsZero() {
				p.SuppressedUntil = p.SuppressedUntil.Add(-ahead)
			}
		}
		return p
	})
	b.arrived(now, fromPenalties, u.Reset)
}

// UpdatePause applies a change of the pause that `rollcall pause` sets.
func (b *Book) UpdatePause(now time.Time, u record.WatchUpdate[string, record.FailoverPause]) {
	if u.Reset || len(u.Deleted) > 0 {
		b.pause = nil
	}
	for _, p := range u.Put {
		b.pause = &p
	}
	b.arrived(now, fromPause, u.Reset)
}

// Paused is set while a person has stopped all actions.
func (b *Book) Paused() *record.FailoverPause { return b.pause }

// Directives are the directives in etcd, by server.
func (b *Book) Directives() map[string]record.Directive { return b.directives }

// Assignments are the observers that stand in for missing agents, by server.
func (b *Book) Assignments() map[string]record.FallbackAssignment { return b.assignments }

// Due are the servers that should get clients back.
func (b *Book) Due() map[string]record.PendingFailback { return b.due }

// Penalties are the servers' penalties for frequent failures, by server.
func (b *Book) Penalties() map[string]record.FlapPenalty { return b.penalties }

// speaks tells whether the observer that sent a report about a server still runs. An agent must be
// online. Any other observer must be assigned to the server, with the process that sent the report.
func (b *Book) speaks(now time.Time, who verdict.Observer, server string, boot int64, fails Fails) bool {
	if who.IsAgent() {
		return b.online(now, who.Name, fails)
	}
	for _, s := range b.assignments[server].Observers {
		if s.Name != who.Name || s.BootTime != boot {
			continue
		}
		name, isServer := record.ParseServerObserver(s.Name)
		if !isServer {
			return true // a controller: package judge knows whether it leads
		}
		own := b.servers[name]
		return own != nil && own.live && own.record.ObserverBootTime == boot
	}
	return false
}
