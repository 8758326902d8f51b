package judge

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reporters is how many agents report on each node.
const reporters = 3

// judgeNodes judges all nodes, and those that were deleted one last time.
func (j *Judge) judgeNodes(w verdict.ControllerState) verdict.Judgement {
	book, servers := j.cfg.Evidence, j.seenOn(w.Now)
	all := make([]verdict.NodeEvidence, 0, len(j.roster.Nodes))
	add := func(n cluster.Node, deleted bool) {
		by := j.observers.ofNode(n.Name)
		all = append(all, verdict.NodeEvidence{
			Name: n.Name, Zone: n.Zone, Deleted: deleted, Reporters: by,
			AgentSessions: book.AgentSessions(w.Now, n.Name, j.lastState),
			Reports:       append(book.NodeReports(w.Now, n.Name, by, j.fails), j.witnesses(w.Now, n.Name, servers[n.Name])...),
		})
	}
	for _, n := range j.roster.Nodes {
		add(n, false)
	}
	for name, v := range j.nodes.Verdicts {
		if _, exists := j.roster.Nodes[name]; !exists && v.State != verdict.Left {
			add(cluster.Node{Name: name}, true)
		}
	}
	slices.SortFunc(all, func(a, b verdict.NodeEvidence) int { return cmp.Compare(a.Name, b.Name) })
	return verdict.JudgeNodes(w, all, j.nodes.Verdicts, j.nodes.Brake)
}

// witnesses are the signs of a node's life or death that don't come from other agents: its
// kubelet's Lease, its severer, the servers on it, and the pod of its agent.
func (j *Judge) witnesses(now time.Time, node string, servers []verdict.Observation) (all []verdict.NodeReport) {
	if w, known := j.cfg.Evidence.KubeletReport(now, node); known {
		all = append(all, w)
	}
	add := func(who, says string) *verdict.NodeReport {
		all = append(all, verdict.NodeReport{Reporter: verdict.Observer{Name: who}, State: says, Online: true, Healthy: true})
		return &all[len(all)-1]
	}
	if online, offline := j.severerSession(now, node); online {
		add(verdict.SevererSource, verdict.SignalAlive)
	} else if !offline.IsZero() {
		add(verdict.SevererSource, verdict.SignalGone).FirstSeenAt = offline
	}
	// The last report of an observer may be from before the node failed. So two must report that
	// a server on it answers, and none that one is unreachable.
	answered, unreachable := 0, time.Time{}
	for _, o := range servers {
		switch wire.ProbeResult(o.Result) {
		case wire.ProbeOK, wire.ProbeSlow:
			answered++
		case wire.ProbeUnreachable:
			unreachable = timing.Latest(unreachable, o.FirstSeenAt)
		}
	}
	if unreachable.IsZero() && answered >= 2 {
		add(verdict.ServersSource, verdict.SignalAlive)
	} else if answered == 0 && !unreachable.IsZero() {
		add(verdict.ServersSource, verdict.SignalGone).FirstSeenAt = unreachable
	}
	if why := j.roster.AgentProblems[node]; why != "" {
		add(verdict.AgentPodSource, verdict.SignalGone).Detail = why
	}
	return all
}

// seenOn are the reports about the heartbeat servers on each node, by healthy observers.
func (j *Judge) seenOn(now time.Time) map[string][]verdict.Observation {
	on := map[string][]verdict.Observation{}
	for i := range j.roster.Presences {
		p := &j.roster.Presences[i]
		if p.RejectReason != "" || p.Presence.Spec.Servers == nil || !p.Presence.Spec.Servers.Probe.Heartbeats() {
			continue
		}
		for _, pod := range p.Pods {
			if pod.Node == "" {
				continue
			}
			by := j.observers.ofServer(pod.Name, pod.Node, int(p.Presence.Spec.Servers.Overload.Observers), false)
			for _, o := range j.cfg.Evidence.Observations(now, pod.Name, by, j.fails) {
				if o.Online && o.Healthy {
					on[pod.Node] = append(on[pod.Node], o)
				}
			}
		}
	}
	return on
}

// Doubted are the nodes that aren't Alive, by name.
func (r *Result) Doubted() (names []string) {
	if r == nil {
		return nil
	}
	for name, v := range r.Nodes.Verdicts {
		if _, exists := r.Roster.Nodes[name]; exists && v.State != verdict.Alive {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Silent is how long a node has been Dead without a break, and zero if it isn't. The time in
// which etcd didn't answer doesn't count.
func (r *Result) Silent(node string) time.Duration {
	v := r.Nodes.Verdicts[node]
	if v.State != verdict.Dead || !v.RecoveringSince.IsZero() {
		return 0
	}
	return max(0, r.World.Now.Sub(timing.Latest(v.Since, r.World.StoreRecoveredAt)))
}

// announceTaints adds to the messages of dead nodes when Rollcall will taint them.
func (r *Result) announceTaints(pop *Population) {
	policy := pop.Presence.Spec.Nodes.OnDead
	if _, paused := pop.Presence.Annotations[v1alpha1.PausedAnnotation]; paused || policy.Mode != v1alpha1.OnDeadTaint {
		return
	}
	for _, name := range pop.Members {
		v, n := pop.Judgement.Verdicts[name], r.Roster.Nodes[name]
		if v.State != verdict.Dead || n.HasTaint || n.Paused {
			continue
		}
		rest := policy.TaintAfter() - r.Silent(name)
		switch {
		case rest <= 0:
			v.Message += ". It will be tainted as soon as that is allowed"
		case rest > time.Minute: // rounded, so that the status is written rarely
			v.Message += fmt.Sprintf(". It will be tainted in %dm unless it answers", (rest+time.Minute-1)/time.Minute)
		default:
			v.Message += fmt.Sprintf(". It will be tainted in %v unless it answers", (rest+10*time.Second-1)/(10*time.Second)*(10*time.Second))
		}
		pop.Judgement.Verdicts[name] = v
	}
}
