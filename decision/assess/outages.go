package assess

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// severerStartupGrace is how long after a node has become Alive its severer may still be starting. Until
// then, a missing report from the severer isn't shown as a problem.
const severerStartupGrace = 10 * time.Second

// judgeOutages finds the nodes that have failed in a way that leaves the clients of their pods waiting. It
// must run after the states of nodes and pods have been computed. judged are the nodes that aren't quiet.
func (j *Judge) judgeOutages(r *Result, judged []verdict.NodeEvidence, isLeader bool) {
	now, before := r.Controller.Now, j.previousOutages(r)
	r.OutagesByNode = make(map[string]verdict.Outage, len(before))
	doubtful := map[string]*verdict.NodeEvidence{}
	for i := range judged {
		name := judged[i].Name
		v := r.NodeJudgement.Verdicts[name]
		last, known := before[name]
		if v.FailureProven {
			r.OutagesByNode[name], _ = verdict.JudgeOutage(now, verdict.OutageEvidence{Node: v}, last)
		} else if !judged[i].Deleted && (known || v.State != verdict.Alive) {
			doubtful[name] = &judged[i]
		}
	}
	servers := r.verdictsByNode(doubtful)
	for name, node := range doubtful {
		v, last := r.NodeJudgement.Verdicts[name], before[name]
		e := verdict.OutageEvidence{
			Node:                v,
			IsRetiring:          node.IsRetiring,
			Servers:             servers[name],
			AgentDownCauseKnown: r.Inventory.AgentProblemByNode[name] != "",
		}
		online, ended := j.severerSessionState(now, name)
		e.SevererSilent, e.SevererSessionEndedAt = !online && j.cfg.Evidence.HasAgent(wire.KernelObserverName(name)), ended
		e.KubeletRenewedAt, e.KubeletSilentFor = j.cfg.Evidence.LastKubeletLeaseRenewal(now, name)
		if o, failed := verdict.JudgeOutage(now, e, last); failed {
			r.OutagesByNode[name] = o
		}
	}
	r.NodeFailoverBrake = verdict.OutageBrake(now, r.nodeBrakeForClients(), r.OutagesByNode, len(r.Inventory.Nodes), r.HasLostMinority)
	// Keep the outage of a deleted Node until its Failover has finished. Cloud providers soon delete the Node
	// of a dead machine, while its clients are still waiting. The outage needn't last longer, because
	// Kubernetes itself removes the endpoints of pods without a Node.
	for _, node := range j.nodesInFailover(r, isLeader) {
		o, known := before[node]
		if _, exists := r.Inventory.Nodes[node]; known && !exists {
			o.Cause, o.Proven = verdict.OutageDead, true
			r.OutagesByNode[node] = o
		}
	}
	r.LoneFailedNode = findLoneFailedNode(now, r.OutagesByNode)
}

func findLoneFailedNode(now time.Time, outages map[string]verdict.Outage) (lone string) {
	for node, o := range outages {
		if len(outages) == 1 || o.IsCurrentFailure(now) {
			if lone != "" {
				return ""
			}
			lone = node
		}
	}
	return lone
}

// nodesInFailover returns the nodes with an unfinished Failover. It includes Failovers that wait for their creation.
func (j *Judge) nodesInFailover(r *Result, isLeader bool) (nodes []string) {
	if isLeader { // a former leader creates nothing
		nodes = j.cfg.Failovers.NodesAwaitingCreation()
	}
	for _, fo := range r.NodeFailovers {
		if !failover.IsFinished(fo) {
			nodes = append(nodes, fo.Spec.Server)
		}
	}
	return nodes
}

// hasLostMinority reports whether the only reason why the brake of the nodes stops failover is that a minority of the
// nodes is really off, such as one zone of three. Rollcall then still moves the clients of Services. See
// verdict.NodeLoss.
func (j *Judge) hasLostMinority(r *Result) bool {
	if !r.NodeJudgement.Brake.FailoverStopped {
		return false
	}
	var loss verdict.NodeLoss
	for name, v := range r.NodeJudgement.Verdicts {
		_, silentFor := j.cfg.Evidence.LastKubeletLeaseRenewal(r.Controller.Now, name)
		loss.Add(v, silentFor)
		if loss.IsInDoubt() {
			return false
		}
	}
	return loss.IsMinority(r.NodeJudgement.Brake, j.lastResult.HasLostMinority)
}

// nodeBrakeForClients returns the brake of the nodes, as it applies to the clients of Services. It doesn't stop
// their failover if the cluster has only lost a minority of its nodes.
func (r *Result) nodeBrakeForClients() verdict.Brake {
	if r.HasLostMinority {
		return verdict.Brake{ChangedAt: r.NodeJudgement.Brake.ChangedAt}
	}
	return r.NodeJudgement.Brake
}

// previousOutages returns the node outages from the previous call of Evaluate. A controller that has just
// started reconstructs them from the existing Failovers, so that pods stay out of service until the
// controller sees their node working.
func (j *Judge) previousOutages(r *Result) map[string]verdict.Outage {
	if isFirst := j.lastResult.Inventory == nil; r.Controller.WarmedUp && !isFirst {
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

func (r *Result) verdictsByNode(nodes map[string]*verdict.NodeEvidence) map[string][]verdict.Verdict {
	if len(nodes) == 0 {
		return nil
	}
	byNode := map[string][]verdict.Verdict{}
	for _, group := range r.Groups {
		for i := range group.Pods {
			if pod := &group.Pods[i]; nodes[pod.Node] != nil {
				byNode[pod.Node] = append(byNode[pod.Node], group.Judgement.Verdicts[pod.Name])
			}
		}
	}
	return byNode
}

// hasNodeFailed reports whether a node is dead, cut off from the network, or frozen. For frozen nodes it uses
// the previous result, because outages are computed later in Evaluate.
func (j *Judge) hasNodeFailed(r *Result, node string) bool {
	return r.NodeJudgement.Verdicts[node].StateForClients() == verdict.Dead || j.lastResult.OutagesByNode[node].Cause != ""
}

// ExpectedSeverers returns the sorted names of the working nodes whose severers should close the connections to a failed
// node. It leaves out the nodes that aren't in nodesWithSeverer, because no report can come from them. If nodesWithSeverer
// is empty, it leaves out none of the working nodes.
func (r *Result) ExpectedSeverers(nodesWithSeverer map[string]bool) []string {
	all := make([]string, 0, len(r.Inventory.ObserverCandidates))
	for _, c := range r.Inventory.ObserverCandidates {
		if _, failed := r.OutagesByNode[c.Name]; !failed && (len(nodesWithSeverer) == 0 || nodesWithSeverer[c.Name]) {
			all = append(all, c.Name)
		}
	}
	return all
}

// SevererReports returns what the expected severers have reported about closing connections to subjectNode, sorted by
// the severer's node.
func (j *Judge) SevererReports(r *Result, subjectNode string, expected []string) []failover.SevererReport {
	reporters := j.cfg.Evidence.SweepReporters(subjectNode)
	all := make([]failover.SevererReport, 0, len(reporters))
	for _, node := range reporters {
		if _, isExpected := slices.BinarySearch(expected, node); isExpected {
			all = append(all, j.severerReport(r, node, subjectNode))
		}
	}
	return all
}

// OwnSevererReports returns what the severer of each node has reported about that node.
func (j *Judge) OwnSevererReports(r *Result, nodes []string) []failover.SevererReport {
	all := make([]failover.SevererReport, len(nodes))
	for i, node := range nodes {
		all[i] = j.severerReport(r, node, node)
	}
	return all
}

func (g *MemberGroup) reportsFromSelectedNodes(all []failover.SevererReport) (selected []failover.SevererReport) {
	for _, s := range all {
		if g.SelectsNode(s.Node) {
			selected = append(selected, s)
		}
	}
	return selected
}

func (j *Judge) severerReport(r *Result, severerNode, subjectNode string) failover.SevererReport {
	s := failover.SevererReport{Node: severerNode}
	s.SweepReport, s.IsReporting = j.cfg.Evidence.SweepReport(r.Controller.Now, subjectNode, severerNode)
	return s
}

// HasSeverers reports whether any severer is online and has sent a report.
func (j *Judge) HasSeverers(r *Result) bool {
	return slices.ContainsFunc(r.Inventory.ObserverCandidates, func(c verdict.ObserverCandidate) bool {
		_, reports := j.cfg.Evidence.SweepReport(r.Controller.Now, c.Name, c.Name)
		return reports
	})
}

// severerHealth returns a severer's report about its own node. isImpaired is true if the severer is silent or
// reports a problem, so that it couldn't close all connections if another node died.
//
// There are two exceptions. If the node isn't Alive or has an outage, the node is the problem and not its severer.
// If the node has only just become Alive, a silent severer may still be starting, and isStarting is true.
func (j *Judge) severerHealth(r *Result, node string) (s failover.SevererReport, isImpaired, isStarting bool) {
	v := r.NodeJudgement.Verdicts[node]
	if _, failed := r.OutagesByNode[node]; failed || v.State != verdict.Alive {
		return s, false, false
	}
	s = j.severerReport(r, node, node)
	isStarting = !s.IsReporting && r.Controller.Now.Sub(v.Since) < severerStartupGrace
	return s, !isStarting && (!s.IsReporting || s.SweepFailureReason != ""), isStarting
}

// severerSessionState reports whether a node's severer is connected to a healthy heartbeat server. For a
// disconnected severer, ended is when its last session ended, or zero if no healthy server has recorded the
// end.
func (j *Judge) severerSessionState(now time.Time, node string) (online bool, ended time.Time) {
	for _, session := range j.cfg.Evidence.AgentSessions(now, wire.KernelObserverName(node), j.holderState) {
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
