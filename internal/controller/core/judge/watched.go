package judge

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// deciding is how many sources of evidence Rollcall needs before it acts.
const deciding = 2

// Watched tells whether enough agents observe the servers of a Presence.
type Watched struct {
	// Wanted is servers.overload.observers, and Nodes how many nodes can have an agent.
	Wanted, Nodes int
	// Blocked are the servers with fewer than two sources of evidence. Rollcall can't act on them.
	Blocked []string
	// Short are other servers that more agents should observe.
	Short []string
	// Has is how many agents observe the first of Blocked, or else of Short.
	Has int
	// Small tells that some servers have fewer agents than wanted only because the cluster has no
	// more nodes. Rollcall can act on them.
	Small bool
	// StoodIn tells that heartbeat servers and the controller observe in place of missing agents.
	StoodIn bool
}

// Watched counts the agents that observe the servers of a Presence.
func (p *Population) Watched(r *Result) Watched {
	if p.Subject != v1alpha1.SubjectServers {
		return Watched{}
	}
	spec := p.Presence.Spec.Servers
	w := Watched{Wanted: int(spec.Overload.Observers), Nodes: len(r.Roster.Nodes), StoodIn: true}
	possible := w.Nodes - 1
	if !spec.Probe.Heartbeats() { // if no two others can, the agent on the server's own node observes it, too
		possible = max(possible, min(w.Nodes, deciding))
	}
	has := map[string]int{}
	for _, server := range p.Judgement.UnderObserved {
		e := p.Evidence[server]
		agents := 0
		for _, o := range e.AssignedObservers {
			if o.IsAgent() {
				agents++
			}
		}
		has[server] = agents
		w.StoodIn = w.StoodIn && len(e.AssignedObservers) >= w.Wanted
		sources := len(e.AssignedObservers)
		if spec.Probe.Heartbeats() || reported(e.Kernel) { // the second source is its record in etcd, or its severer
			sources++
		}
		switch {
		case sources < deciding:
			w.Blocked = append(w.Blocked, server)
		case agents >= possible && (agents >= w.Wanted-1 || w.Nodes <= deciding):
			w.Small = true
		default:
			w.Short = append(w.Short, server)
		}
	}
	for _, of := range [][]string{w.Short, w.Blocked} {
		if len(of) > 0 {
			w.Has = has[of[0]]
		}
	}
	return w
}

// reported tells whether the severer reports on a server.
func reported(k verdict.KernelObservation) bool {
	return k.Online && k.Result != "" && k.Result != string(wire.ProbeSocketsUnreadable)
}
