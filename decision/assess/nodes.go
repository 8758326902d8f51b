package assess

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportersPerNode is how many agents on other nodes report on the health of each node.
const reportersPerNode = 3

// judgeNodes computes the state of all nodes, and returns the evidence on those that it had to judge. It includes
// a deleted node one last time, so that the node's state becomes Left.
func (j *Judge) judgeNodes(controller verdict.ControllerState, ch *changes, isRetiring func(node string) bool) (verdict.Judgement, []verdict.NodeEvidence) {
	cache, names, quietCount := j.cfg.Evidence, j.nodesToJudge(ch), len(j.inventory.Nodes)
	var servers map[string][]verdict.Observation
	if len(names) > 0 {
		servers = j.observationsByNode(controller.Now)
	}
	all := make([]verdict.NodeEvidence, 0, len(names))
	for _, name := range names {
		n, exists := j.inventory.Nodes[name]
		if exists {
			quietCount--
		} else if v, known := j.nodeJudgement.Verdicts[name]; !known || v.State == verdict.Left {
			continue
		}
		e := verdict.NodeEvidence{Name: name, Zone: n.Zone, Deleted: !exists}
		e.IsStillDead = exists && len(servers[name]) == 0 && j.isStillDead(controller.Now, name)
		if !e.IsStillDead {
			delete(j.shortcuts.deadNodes, name)
			e.IsRetiring, e.Reporters = isRetiring(name), j.observers.forNode(name)
			e.AgentSessions = cache.AgentSessions(controller.Now, name, j.holderState)
			e.Reports = cache.NodeReports(controller.Now, name, e.Reporters, j.isPodFailing)
			e.Reports = j.appendIndirectReports(e.Reports, controller.Now, name, servers[name])
		}
		all = append(all, e)
	}
	judgement := verdict.JudgeNodes(controller, all, quietCount, j.nodeJudgement.Verdicts, j.nodeJudgement.Brake)
	judgement.Verdicts = j.mergeNodeVerdicts(names, judgement.Verdicts, ch)
	for i := range all {
		if e := &all[i]; !e.IsStillDead && len(servers[e.Name]) == 0 {
			j.rememberIfDead(controller.Now, e, judgement.Verdicts)
		}
	}
	return judgement, all
}

// appendIndirectReports adds evidence about a node's health from sources other than the agents on other
// nodes: the kubelet's Lease, the node's severer, the servers on the node, and the status of the node's agent
// pod.
func (j *Judge) appendIndirectReports(all []verdict.NodeReport, now time.Time, node string, servers []verdict.Observation) []verdict.NodeReport {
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
			observers := j.observers.forPod(pod.Name, pod.Node, int(p.Presence.Spec.Servers.Overload.Observers), false)
			for _, o := range j.cfg.Evidence.Observations(now, pod.Name, observers, j.isPodFailing) {
				if o.ObserverOnline && o.ObserverHealthy {
					byNode[pod.Node] = append(byNode[pod.Node], o)
				}
			}
		}
	}
	return byNode
}

// NodesNotAlive returns the sorted names of the nodes that aren't Alive.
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
	isCopy := false
	names, _ := group.MembersInDoubt()
	for _, name := range names {
		v, n := group.Judgement.Verdicts[name], r.Inventory.Nodes[name]
		if v.State != verdict.Dead || n.HasDeadNodeTaint || n.HasPausedAnnotation {
			continue
		}
		// Copy the map before the first change, because other groups and other results refer to the same map.
		if !isCopy {
			group.Judgement.Verdicts, isCopy = maps.Clone(group.Judgement.Verdicts), true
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
