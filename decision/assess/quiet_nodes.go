package assess

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// nodesToJudge returns the sorted names of the nodes that aren't quiet, or have had an input.
func (j *Judge) nodesToJudge(ch *changes) []string {
	if !ch.all {
		return slices.Sorted(maps.Keys(ch.nodes))
	}
	names := slices.Collect(maps.Keys(j.inventory.Nodes))
	for name := range j.nodeJudgement.Verdicts {
		if _, exists := j.inventory.Nodes[name]; !exists {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// mergeNodeVerdicts returns the verdicts on all nodes. The nodes in names get their verdicts from fresh, and all
// others keep their last ones. Earlier results share the last map, so it is copied before the first change. A node
// with a new state is added to ch.hosts, so that its pods are judged again.
func (j *Judge) mergeNodeVerdicts(names []string, fresh map[string]verdict.Verdict, ch *changes) map[string]verdict.Verdict {
	if ch.all {
		j.nodeGeneration++
		return fresh
	}
	all, isCopy := j.nodeJudgement.Verdicts, false
	for _, name := range names {
		if _, isStillDead := j.shortcuts.deadNodes[name]; isStillDead {
			continue
		}
		last := all[name]
		v, isJudged := fresh[name]
		if v.State != last.State || v.StateForClients() != last.StateForClients() {
			ch.hosts[name] = true
		}
		if verdict.AreEqualOnNode(&v, &last) {
			continue
		}
		if !isCopy {
			all, isCopy = maps.Clone(all), true
			j.nodeGeneration++
		}
		all[name] = v
		if !isJudged {
			delete(all, name)
		}
	}
	return all
}

// rememberRestlessNodes records which of the nodes that have just been judged aren't quiet, so that the next call
// of Evaluate judges them again. It also updates the list of impaired severers.
func (j *Judge) rememberRestlessNodes(r *Result, judged []verdict.NodeEvidence, ch *changes) {
	s := j.shortcuts
	s.restlessNodes = make(map[string]bool, len(s.restlessNodes))
	var impaired []failover.SevererReport
	for i := range judged {
		name := judged[i].Name
		if judged[i].IsStillDead {
			s.restlessNodes[name] = true
			continue
		}
		report, isImpaired, isStarting := j.severerHealth(r, name)
		if isImpaired {
			impaired = append(impaired, report)
		}
		if isStarting || !j.isNodeQuiet(r, &judged[i]) {
			s.restlessNodes[name] = true
		}
	}
	wasJudged := func(s failover.SevererReport) bool { return ch.all || ch.nodes[s.Node] }
	if len(impaired) > 0 || slices.ContainsFunc(s.impairedSeverers, wasJudged) {
		impaired = append(slices.DeleteFunc(slices.Clone(s.impairedSeverers), wasJudged), impaired...)
		slices.SortFunc(impaired, func(a, b failover.SevererReport) int { return cmp.Compare(a.Node, b.Node) })
		s.impairedSeverers = append([]failover.SevererReport(nil), impaired...)
	}
}

// isNodeQuiet reports whether the verdict on a node stays the same until its own sessions or the reports on it change.
// While heartbeats arrive, the verdict doesn't depend on the kubelet or on the pods of the node. If no reporter doubts
// the node, it doesn't matter which of them are online.
func (j *Judge) isNodeQuiet(r *Result, e *verdict.NodeEvidence) bool {
	isDoubt := func(report verdict.NodeReport) bool {
		return report.State != "" && report.State != string(wire.NodeAlive) && slices.Contains(e.Reporters, report.Reporter)
	}
	_, hasOutage := r.OutagesByNode[e.Name]
	return !hasOutage && r.NodeJudgement.Verdicts[e.Name].Reason == verdict.ReasonHeartbeating &&
		!slices.ContainsFunc(e.Reports, isDoubt) && j.isNodeEvidenceSteady(r.Controller.Now, e)
}

// isNodeEvidenceSteady reports whether a node's own sessions are steady, and its reporters have warmed up.
func (j *Judge) isNodeEvidenceSteady(now time.Time, e *verdict.NodeEvidence) bool {
	cache := j.cfg.Evidence
	isWarmingUp := func(report verdict.NodeReport) bool {
		return !report.ReporterStartedAt.IsZero() && now.Before(report.ReporterStartedAt.Add(verdict.ObserverWarmup))
	}
	return !slices.ContainsFunc(e.Reports, isWarmingUp) &&
		cache.AreSessionsSteady(now, e.Name) && cache.AreSessionsSteady(now, wire.KernelObserverName(e.Name))
}

// selectedVerdicts caches the verdicts on the nodes that one Presence selects. It is valid as long as the selection
// and nodeGeneration stay the same.
type selectedVerdicts struct {
	selection      *cluster.PresenceSelection
	nodeGeneration int
	verdicts       map[string]verdict.Verdict
}

// selectNodeVerdicts returns the judgement of the nodes that a group selects. Several results share the map of
// verdicts, so copy it before you change it.
func (j *Judge) selectNodeVerdicts(r *Result, group *MemberGroup) verdict.Judgement {
	selected := r.NodeJudgement
	if len(group.Nodes) == len(selected.Verdicts) {
		return selected
	}
	last := j.shortcuts.nodeSelections[group.Key()]
	if last.nodeGeneration != j.nodeGeneration || !group.IsSameVersion(last.selection) {
		last = selectedVerdicts{&group.PresenceSelection, j.nodeGeneration, make(map[string]verdict.Verdict, len(group.Nodes))}
		for _, name := range group.Nodes {
			last.verdicts[name] = selected.Verdicts[name]
		}
		j.shortcuts.nodeSelections[group.Key()] = last
	}
	selected.Verdicts = last.verdicts
	return selected
}

func (g *MemberGroup) noteJudgedNodes(judged []verdict.NodeEvidence, nodeCount int) {
	selectsAll := len(g.Nodes) == nodeCount
	for i := range judged {
		if selectsAll && !judged[i].Deleted || g.SelectsNode(judged[i].Name) {
			g.judgedNodes = append(g.judgedNodes, judged[i].Name)
		}
	}
	g.quietNodeCount = len(g.Nodes) - len(g.judgedNodes)
}

// MembersInDoubt lets a caller skip the quiet nodes, which are all Alive. names are the remaining members, in the
// order of Members, and their verdicts may have any state. aliveCount is the number of skipped nodes.
func (g *MemberGroup) MembersInDoubt() (names []string, aliveCount int) {
	if g.quietNodeCount == 0 {
		return g.Members, 0
	}
	return g.judgedNodes, g.quietNodeCount
}
