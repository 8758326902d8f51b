package evidence

import (
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Changes says which evidence has changed. It leaves out the records of servers, the Leases of kubelets and the
// failover pause, because callers read those again for each decision.
type Changes struct {
	// All is true if any evidence may have changed.
	All bool
	// Pods are the pods with a changed report, directive, fallback assignment, pending failback or penalty.
	// Nodes are the nodes with a changed report.
	Pods, Nodes map[string]bool
	// Observers are the observers that have restarted or are gone, or whose sessions have changed.
	// Processes has only those that have restarted or are gone.
	Observers, Processes map[string]bool
}

// TakeChanges returns what has changed since the last call.
func (c *Cache) TakeChanges() Changes {
	taken := c.changes
	c.changes = &Changes{Pods: map[string]bool{}, Nodes: map[string]bool{}, Observers: map[string]bool{}, Processes: map[string]bool{}}
	if taken == nil {
		taken = &Changes{All: true, Pods: map[string]bool{}, Nodes: map[string]bool{}, Observers: map[string]bool{}}
	}
	return *taken
}

// note records which pods, nodes or observers an update concerns. For an unknown kind of record, it sets All.
func (ch *Changes) note(update any) {
	if ch == nil {
		return
	}
	identity := func(pod string) string { return pod }
	switch u := update.(type) {
	case record.WatchUpdate[string, record.Server], record.WatchUpdate[string, record.FailoverPause]:
	case record.WatchUpdate[record.ObservationKey, record.Observation]:
		noteKeys(ch, ch.Pods, u, func(k record.ObservationKey) string { return k.Pod })
	case record.WatchUpdate[record.SuspicionKey, record.Suspicion]:
		noteKeys(ch, ch.Nodes, u, func(k record.SuspicionKey) string { return k.Node })
	case record.WatchUpdate[record.SessionKey, record.Session]:
		noteKeys(ch, ch.Observers, u, func(k record.SessionKey) string { return nodeOfClientID(k.Client) })
	case record.WatchUpdate[string, record.Directive]:
		noteKeys(ch, ch.Pods, u, identity)
	case record.WatchUpdate[string, record.FallbackProbeAssignment]:
		noteKeys(ch, ch.Pods, u, identity)
	case record.WatchUpdate[string, record.PendingFailback]:
		noteKeys(ch, ch.Pods, u, identity)
	case record.WatchUpdate[string, record.FlapPenalty]:
		noteKeys(ch, ch.Pods, u, identity)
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
		ch.Observers[name], ch.Processes[name] = true, true
	}
}
