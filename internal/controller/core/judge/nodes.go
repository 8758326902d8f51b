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

const reportersPerNode = 3

// judgeNodes computes the state of all nodes. It includes a deleted node one last time, so that the node's
// state becomes Left.
func (j *Judge) judgeNodes(controller verdict.ControllerState) verdict.Judgement {
	cache, servers := j.cfg.Evidence, j.observationsByNode(controller.Now)
	all := make([]verdict.NodeEvidence, 0, len(j.inventory.Nodes))
	add := func(n cluster.Node, deleted bool) {
		reporters := j.observers.forNode(n.Name)
		all = append(all, verdict.NodeEvidence{
			Name: n.Name, Zone: n.Zone, Deleted: deleted, Reporters: reporters,
			AgentSessions: cache.AgentSessions(controller.Now, n.Name, j.lastServerState),
			Reports:       append(cache.NodeReports(controller.Now, n.Name, reporters, j.isServerFailing), j.indirectNodeReports(controller.Now, n.Name, servers[n.Name])...),
		})
	}
	for _, n := range j.inventory.Nodes {
		add(n, false)
	}
	for name, v := range j.nodeJudgement.Verdicts {
		if _, exists := j.inventory.Nodes[name]; !exists && v.State != verdict.Left {
			add(cluster.Node{Name: name}, true)
		}
	}
	slices.SortFunc(all, func(a, b verdict.NodeEvidence) int { return cmp.Compare(a.Name, b.Name) })
	return verdict.JudgeNodes(controller, all, j.nodeJudgement.Verdicts, j.nodeJudgement.Brake)
}

// indirectNodeReports returns evidence about a node's health from sources other than the agents on other
// nodes: the kubelet's Lease, the node's severer, the servers on the node, and the status of the node's agent
// pod.
func (j *Judge) indirectNodeReports(now time.Time, node string, servers []verdict.Observation) (all []verdict.NodeReport) {
	if w, known := j.cfg.Evidence.KubeletReport(now, node); known {
		all = append(all, w)
	}
	add := func(reporter, state string) *verdict.NodeReport {
		all = append(all, verdict.NodeReport{Reporter: verdict.Observer{Name: reporter}, State: state, ReporterOnline: true, ReporterHealthy: true})
		return &all[len(all)-1]
	}
	if online, offline := j.severerSessionState(now, node); online {
		add(verdict.SevererSource, verdict.SignalAlive)
	} else if !offline.IsZero() {
		add(verdict.SevererSource, verdict.SignalGone).FirstSeenAt = offline
	}
	// A single successful probe may date from before the node failed. So report the node as alive only if at
	// least two probes of its servers succeeded, and no probe found a server unreachable.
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
		add(verdict.HeartbeatServersSource, verdict.SignalAlive)
	} else if answered == 0 && !unreachable.IsZero() {
		add(verdict.HeartbeatServersSource, verdict.SignalGone).FirstSeenAt = unreachable
	}
	if why := j.inventory.AgentProblemByNode[node]; why != "" {
		add(verdict.AgentPodSource, verdict.SignalGone).Detail = why
	}
	return all
}

// observationsByNode returns what healthy observers report about the heartbeat servers on each node.
func (j *Judge) observationsByNode(now time.Time) map[string][]verdict.Observation {
	byNode := map[string][]verdict.Observation{}
	for i := range j.inventory.Presences {
		p := &j.inventory.Presences[i]
		if p.RejectReason != "" || p.Presence.Spec.Servers == nil || !p.Presence.Spec.Servers.Probe.Heartbeats() {
			continue
		}
		for _, pod := range p.Pods {
			if pod.Node == "" || !j.isHeartbeatServer(now, pod.Name) {
				continue
			}
			observers := j.observers.forServer(pod.Name, pod.Node, int(p.Presence.Spec.Servers.Overload.Observers), false)
			for _, o := range j.cfg.Evidence.Observations(now, pod.Name, observers, j.isServerFailing) {
				if o.ObserverOnline && o.ObserverHealthy {
					byNode[pod.Node] = append(byNode[pod.Node], o)
				}
			}
		}
	}
	return byNode
}

// NodesNotAlive returns the sorted names of the nodes whose state isn't Alive.
func (r *Result) NodesNotAlive() (names []string) {
	if r == nil {
		return nil
	}
	for name, v := range r.NodeJudgement.Verdicts {
		if _, exists := r.Inventory.Nodes[name]; exists && v.State != verdict.Alive {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// NodeDeadFor returns how long a node has been Dead without a break, and zero if it isn't Dead. The time in
// which etcd didn't answer doesn't count.
func (r *Result) NodeDeadFor(node string) time.Duration {
	v := r.NodeJudgement.Verdicts[node]
	if v.State != verdict.Dead || !v.RecoveringSince.IsZero() {
		return 0
	}
	return max(0, r.Controller.Now.Sub(timing.Latest(v.Since, r.Controller.StoreRecoveredAt)))
}

// appendTimeUntilTaint appends to the status message of each dead node how long it will be until Rollcall
// taints the node.
func (r *Result) appendTimeUntilTaint(group *MemberGroup) {
	policy := group.Presence.Spec.Nodes.OnDead
	if _, paused := group.Presence.Annotations[v1alpha1.PausedAnnotation]; paused || policy.Mode != v1alpha1.OnDeadTaint {
		return
	}
	for _, name := range group.Members {
		v, n := group.Judgement.Verdicts[name], r.Inventory.Nodes[name]
		if v.State != verdict.Dead || n.HasDeadNodeTaint || n.HasPausedAnnotation {
			continue
		}
		remaining := policy.TaintAfter() - r.NodeDeadFor(name)
		switch {
		case remaining <= 0:
			v.Message += ". It will be tainted as soon as that is allowed"
		case remaining > time.Minute: // round up to minutes, so that the status changes rarely
			v.Message += fmt.Sprintf(". It will be tainted in %dm unless it answers", (remaining+time.Minute-1)/time.Minute)
		default:
			v.Message += fmt.Sprintf(". It will be tainted in %v unless it answers", (remaining+10*time.Second-1)/(10*time.Second)*(10*time.Second))
		}
		group.Judgement.Verdicts[name] = v
	}
}
