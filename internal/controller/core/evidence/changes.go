package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Changes says which evidence has changed. It leaves out the records of servers, the Leases of kubelets and
// the pause, because callers read those each time.
type Changes struct {
	// All is true if any evidence may have changed.
	All bool
	// Servers have new reports or records of the leader, and Nodes have new reports.
	Servers, Nodes map[string]bool
	// Observers have restarted, or their sessions have changed.
	Observers map[string]bool
}

// TakeChanges returns what has changed since the last call.
func (c *Cache) TakeChanges() Changes {
	taken := c.changes
	c.changes = &Changes{Servers: map[string]bool{}, Nodes: map[string]bool{}, Observers: map[string]bool{}}
	if taken == nil {
		taken = &Changes{All: true, Servers: map[string]bool{}, Nodes: map[string]bool{}, Observers: map[string]bool{}}
	}
	return *taken
}

// note adds the subjects of an update. If it doesn't know the kind of record, anything may have changed.
func (ch *Changes) note(update any) {
	if ch == nil {
		return
	}
	identity := func(server string) string { return server }
	switch u := update.(type) {
	case record.WatchUpdate[string, record.Server], record.WatchUpdate[string, record.FailoverPause]:
	case record.WatchUpdate[record.ObservationKey, record.Observation]:
		noteKeys(ch, ch.Servers, u, func(k record.ObservationKey) string { return k.Server })
	case record.WatchUpdate[record.SuspicionKey, record.Suspicion]:
		noteKeys(ch, ch.Nodes, u, func(k record.SuspicionKey) string { return k.Node })
	case record.WatchUpdate[record.SessionKey, record.Session]:
		noteKeys(ch, ch.Observers, u, func(k record.SessionKey) string { return nodeOfClientID(k.Client) })
	case record.WatchUpdate[string, record.Directive]:
		noteKeys(ch, ch.Servers, u, identity)
	case record.WatchUpdate[string, record.FallbackProbeAssignment]:
		noteKeys(ch, ch.Servers, u, identity)
	case record.WatchUpdate[string, record.PendingFailback]:
		noteKeys(ch, ch.Servers, u, identity)
	case record.WatchUpdate[string, record.FlapPenalty]:
		noteKeys(ch, ch.Servers, u, identity)
	default:
		ch.All = true
	}
}

func noteKeys[K comparable, V any](ch *Changes, into map[string]bool, u record.WatchUpdate[K, V], subjectOf func(K) string) {
	if u.Reset {
		ch.All = true
		return
	}
	for k := range u.Put {
		into[subjectOf(k)] = true
	}
	for _, k := range u.Deleted {
		into[subjectOf(k)] = true
	}
}

func (ch *Changes) noteObserver(name string) {
	if ch != nil {
		ch.Observers[name] = true
	}
}

// AreSessionsSteady reports whether the sessions of an agent or a severer keep their meaning until they change,
// or a heartbeat server comes, goes or changes its state. They don't while the agent may still reconnect, or
// while it matters who reports the failure of a server: see isAgentOnline.
func (c *Cache) AreSessionsSteady(now time.Time, agent string) bool {
	online, timedOut := false, false
	for _, s := range c.sessionsByNode[agent] {
		if lostAt := c.serverLostAt(s); !lostAt.IsZero() && (c.servers[s.server] == nil || now.Sub(lostAt) < agentReconnectGrace) {
			return false
		}
		online, timedOut = online || s.online, timedOut || s.timedOut
	}
	return !online || !timedOut
}
