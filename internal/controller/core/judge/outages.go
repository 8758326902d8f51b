package judge

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// severerStartupGrace is how long after a node has become Alive its severer may still be starting. Until
// then, a missing report from the severer isn't shown as a problem.
const severerStartupGrace = 10 * time.Second

// judgeOutages finds the nodes that have failed in a way that leaves the clients of their pods waiting. It
// must run after the states of nodes and servers have been computed.
func (j *Judge) judgeOutages(r *Result) {
	now, before := r.Controller.Now, j.previousOutages(r)
	r.OutagesByNode = map[string]verdict.Outage{}
	var servers map[string][]verdict.Verdict // by node; built only when needed
	for name, v := range r.NodeJudgement.Verdicts {
		last, known := before[name]
		if _, exists := r.Inventory.Nodes[name]; !exists || v.State == verdict.Alive && !known {
			continue
		}
		if servers == nil {
			servers = r.verdictsByNode()
		}
		e := verdict.OutageEvidence{Node: v, Servers: servers[name], AgentDownCauseKnown: r.Inventory.AgentProblemByNode[name] != ""}
		online, ended := j.severerSessionState(now, name)
		e.SevererSilent, e.SevererSessionEndedAt = !online && j.cfg.Evidence.HasAgent(wire.KernelObserverName(name)), ended
		e.KubeletRenewedAt, e.KubeletSilentFor = j.cfg.Evidence.LastKubeletLeaseRenewal(now, name)
		if o, failed := verdict.JudgeOutage(now, e, last); failed {
			r.OutagesByNode[name] = o
		}
	}
	r.NodeFailoverBrake = verdict.OutageBrake(now, r.NodeJudgement.Brake, r.OutagesByNode, len(r.Inventory.Nodes))
	// Keep the outage of a deleted Node until its Failover has finished. Cloud providers soon delete the Node
	// of a dead machine, while its clients are still waiting. The outage needn't last longer, because
	// Kubernetes itself removes the endpoints of pods without a Node.
	for _, fo := range r.NodeFailovers {
		o, known := before[fo.Spec.Server]
		if _, exists := r.Inventory.Nodes[fo.Spec.Server]; known && !exists && !failover.IsFinished(fo) {
			o.Cause, o.Proven = verdict.OutageDead, true
			r.OutagesByNode[fo.Spec.Server] = o
		}
	}
}

// previousOutages returns the node outages from the previous call of Evaluate. A controller that has just
// started reconstructs them from the existing Failovers, so that pods stay out of service until the
// controller sees their node working.
func (j *Judge) previousOutages(r *Result) map[string]verdict.Outage {
	if r.Controller.WarmedUp && j.lastResult != nil {
		return j.lastResult.OutagesByNode
	}
	known := map[string]verdict.Outage{}
	for _, fo := range r.NodeFailovers {
		if at := fo.Spec.DetectedAt; at != nil && !failover.IsNodeBackInService(fo) && at.After(known[fo.Spec.Server].Since) {
			known[fo.Spec.Server] = verdict.Outage{Cause: verdict.OutageDead, Since: at.Time, ProvenAt: r.Controller.Now}
		}
	}
	return known
}

func (r *Result) verdictsByNode() map[string][]verdict.Verdict {
	byNode := map[string][]verdict.Verdict{}
	for name, pod := range r.pods {
		byNode[pod.Node] = append(byNode[pod.Node], r.verdicts[name])
	}
	return byNode
}

// hasNodeFailed reports whether a node is dead, cut off from the network, or frozen. For frozen nodes it uses
// the previous result, because outages are computed later in Evaluate.
func (j *Judge) hasNodeFailed(r *Result, node string) bool {
	return r.NodeJudgement.Verdicts[node].StateForClients() == verdict.Dead || j.lastResult != nil && j.lastResult.OutagesByNode[node].Cause != ""
}

// SevererReports returns the reports of the severers on all working nodes about closing connections to
// subjectNode, sorted by the severer's node. If subjectNode is empty, it returns each severer's report about
// its own node.
func (j *Judge) SevererReports(r *Result, subjectNode string) []failover.SevererReport {
	all := make([]failover.SevererReport, 0, len(r.Inventory.ObserverCandidates))
	for _, c := range r.Inventory.ObserverCandidates {
		if _, failed := r.OutagesByNode[c.Name]; failed {
			continue
		}
		s, node := failover.SevererReport{Node: c.Name}, subjectNode
		if subjectNode == "" {
			node = c.Name
		}
		s.SweepReport, s.IsReporting = j.cfg.Evidence.SweepReport(r.Controller.Now, node, c.Name)
		all = append(all, s)
	}
	return all
}

// HasSeverers reports whether any severer is online and has sent a report.
func (j *Judge) HasSeverers(r *Result) bool {
	return slices.ContainsFunc(r.Inventory.ObserverCandidates, func(c verdict.ObserverCandidate) bool {
		_, reports := j.cfg.Evidence.SweepReport(r.Controller.Now, c.Name, c.Name)
		return reports
	})
}

// impairedSeverers returns the severers that couldn't close all connections if another node died. It skips
// severers on nodes that aren't Alive, because there the node is the problem, and severers that may still be
// starting.
func (j *Judge) impairedSeverers(r *Result) []failover.SevererReport {
	return slices.DeleteFunc(j.SevererReports(r, ""), func(s failover.SevererReport) bool {
		node := r.NodeJudgement.Verdicts[s.Node]
		starting := !s.IsReporting && r.Controller.Now.Sub(node.Since) < severerStartupGrace
		return s.IsReporting && s.SweepFailureReason == "" || node.State != verdict.Alive || starting
	})
}

// severerSessionState reports whether a node's severer is connected to a healthy heartbeat server. For a
// disconnected severer, ended is when its last session ended, or zero if no healthy server has recorded the
// end.
func (j *Judge) severerSessionState(now time.Time, node string) (online bool, ended time.Time) {
	for _, session := range j.cfg.Evidence.AgentSessions(now, wire.KernelObserverName(node), j.lastServerState) {
		switch {
		case session.PresumedEnded || session.ServerState != verdict.Alive: // ignore the session: its server's record isn't reliable
		case session.Online:
			online = true
		case session.FirstSeenAt.After(ended):
			ended = session.FirstSeenAt
		}
	}
	return online, ended
}
