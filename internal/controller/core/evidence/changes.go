package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Changes says which evidence has changed. It leaves out the records of servers, the Leases of kubelets and the
// failover pause, because callers read those again for each decision.
type Changes struct {
	// All is true if any evidence may have changed.
	All bool
	// Servers are the servers with a changed report, directive, fallback assignment, pending failback or penalty.
	// Nodes are the nodes with a changed report.
	Servers, Nodes map[string]bool
	// Observers are the observers that have restarted or are gone, or whose sessions have changed.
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

// note records which servers, nodes or observers an update concerns. For an unknown kind of record, it sets All.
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

// AreSessionsSteady reports whether the online state of an agent or a severer can only change with a visible event:
// a change of its sessions, or of a heartbeat server's registration or state. Only then may a caller reuse a
// verdict that depends on this observer. It returns false in two cases (see isAgentOnline):
//   - The server of a session was just lost, or is unknown. The state then changes when agentReconnectGrace ends.
//   - One session is online and another has timed out. The state then depends on which observers report that the
//     server of the online session is failing.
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
