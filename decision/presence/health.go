package presence

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// statesBySeverity lists the unhealthy states, worst first. status.notAlive is sorted in this order, and the
// worst state of any member becomes the reason of the Healthy condition.
var statesBySeverity = []verdict.State{
	verdict.Dead, verdict.Overloaded, verdict.Orphaned, verdict.Suspect,
	verdict.AgentDown, verdict.Isolated, verdict.Silent, verdict.Unknown,
}

// setHealth sets the counts, the list NotAlive and the condition Healthy.
func (s statusEditor) setHealth(group *assess.MemberGroup) {
	if group.MemberKind == v1alpha1.SubjectClients {
		c := group.ClientCounts
		s.AdvisedIntervals = heartbeatIntervalsForStatus(group.AdvisedHeartbeatIntervals)
		s.Counts = v1alpha1.PresenceCounts{
			Members: clampInt32(c.Online + c.Late + c.Orphaned), Alive: clampInt32(c.Online), Suspect: clampInt32(c.Late + c.Orphaned),
		}
		if c.Orphaned > 0 {
			s.set(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOrphaned,
				fmt.Sprintf("%d clients were connected to a server that has failed, and haven't reached another server yet.", c.Orphaned))
			return
		}
		s.set(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "Every client is connected to a server that answers.")
		return
	}
	countByState := map[verdict.State]int{}
	// exampleByState has the first member in each state, apart from the pods that a rollout adds or removes.
	exampleByState := map[verdict.State]string{}
	names, aliveCount := group.MembersInDoubt()
	s.Counts.Members, s.Counts.Alive = clampInt32(aliveCount), clampInt32(aliveCount)
	for _, name := range names {
		v := group.Judgement.Verdicts[name]
		if v.State == "" {
			v.State = verdict.Unknown
		}
		if v.State == verdict.Left {
			continue // skip members that have left on purpose
		}
		countByState[v.State]++
		s.Counts.Members++
		switch v.State {
		case verdict.Alive:
			s.Counts.Alive++
			continue
		case verdict.Overloaded:
		case verdict.Dead:
			s.Counts.Dead++
		default:
			s.Counts.Suspect++
		}
		isExpected := group.IsJoiningOrLeaving(name)
		if i := strings.IndexByte(name, '/'); i >= 0 {
			name = name[i+1:]
		}
		if !isExpected && exampleByState[v.State] == "" {
			exampleByState[v.State] = name
		}
		if countByState[v.State] > v1alpha1.MaxNotAlive {
			continue // the list has no room for it
		}
		s.NotAlive = append(s.NotAlive, v1alpha1.MemberStatus{
			Name: name, State: string(v.State), Since: cluster.APIMicroTime(v.Since), Message: truncateMessage(v.Message),
		})
	}
	if group.MemberKind == v1alpha1.SubjectServers {
		overloaded := int32(countByState[verdict.Overloaded])
		s.Counts.Overloaded = &overloaded
	}
	// List the members with the worst states first, because the list may be truncated.
	slices.SortStableFunc(s.NotAlive, func(a, b v1alpha1.MemberStatus) int {
		return slices.Index(statesBySeverity, verdict.State(a.State)) - slices.Index(statesBySeverity, verdict.State(b.State))
	})
	s.NotAlive = s.NotAlive[:min(len(s.NotAlive), v1alpha1.MaxNotAlive)]
	s.TroubledPods = slices.Clone(group.TroubledPods)
	for i := range s.TroubledPods {
		t := &s.TroubledPods[i]
		t.Message, t.HeldBack, t.Clients.Message = truncateMessage(t.Message), truncateMessage(t.HeldBack), truncateMessage(t.Clients.Message)
	}
	s.setHealthyCondition(group, countByState, exampleByState)
}

// setHealthyCondition sets the condition Healthy for nodes or pods. The counts and NotAlive must be set.
func (s statusEditor) setHealthyCondition(group *assess.MemberGroup, countByState map[verdict.State]int, exampleByState map[verdict.State]string) {
	if s.Counts.Members == 0 {
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionUnknown, noMembersProblem(group))
		return
	}
	waiting, areClientsServed := group.CalleeProblem()
	if len(group.StuckPods) > 0 && !waiting.Exists() && countByState[verdict.Dead]+countByState[verdict.Overloaded] == 0 {
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionFalse, stuckProblem(group))
		return
	}
	if waiting.Exists() && !areClientsServed && countByState[verdict.Dead]+countByState[verdict.Overloaded] == 0 {
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionFalse, waiting)
		return
	}
	if p := cmp.Or(badRevisionProblem(group), brokenPodProblem(group)); p.Exists() && countByState[verdict.Dead]+countByState[verdict.Overloaded] == 0 {
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionFalse, p)
		return
	}
	unready := unreadyPodsProblem(group)
	for _, state := range statesBySeverity {
		if countByState[state] == 0 || exampleByState[state] == "" && (s.Counts.Alive > 0 || group.AwaitsFirstReports()) {
			continue
		}
		if state == verdict.Unknown && unready.Exists() { // a pod that fails its readiness probe can be Unknown
			s.report(v1alpha1.ConditionHealthy, metav1.ConditionUnknown, unready)
			return
		}
		status := metav1.ConditionFalse
		if state == verdict.Unknown {
			status = metav1.ConditionUnknown
		}
		s.set(v1alpha1.ConditionHealthy, status, string(state),
			fmt.Sprintf("%d of %d %s are %s, for example %s. status.notAlive says why.",
				countByState[state], s.Counts.Members, strings.ToLower(group.MemberKind), state, cmp.Or(exampleByState[state], s.NotAlive[0].Name)))
		return
	}
	if p := cmp.Or(waiting, group.SlowPodProblem(), unready); p.Exists() {
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionTrue, p)
		return
	}
	if len(s.NotAlive) > 0 {
		s.set(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "All servers are alive, apart from pods that start or terminate.")
		return
	}
	s.set(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "All "+strings.ToLower(group.MemberKind)+" are alive.")
}

// noMembersProblem explains why a Presence has no members.
func noMembersProblem(group *assess.MemberGroup) problem.Problem {
	const reason = v1alpha1.ReasonNoMembers
	if group.MemberKind == v1alpha1.SubjectNodes {
		return problem.New(reason, "No node has the labels of nodes.selector, so Rollcall watches none.").
			WithFix("List the labels: kubectl get nodes --show-labels")
	}
	namespace := group.Presence.Namespace
	listLabels := "List the labels: kubectl get pods -n " + namespace + " --show-labels"
	if service := group.Presence.Spec.Servers.Service; service != "" {
		return problem.Newf(reason, "No pod has the labels that the Service %s selects, so Rollcall watches none. "+
			"That is normal if it is scaled to zero.", service).WithFix(listLabels)
	}
	return problem.Newf(reason, "No pod in namespace %s has the labels of servers.selector, so Rollcall watches none.", namespace).WithFix(listLabels)
}

// heartbeatIntervalsForStatus converts the recommended heartbeat intervals to their form in the status,
// sorted by kind of network.
func heartbeatIntervalsForStatus(advised map[string]time.Duration) []v1alpha1.AdvisedInterval {
	var all []v1alpha1.AdvisedInterval
	for _, network := range slices.Sorted(maps.Keys(advised)) {
		if len(all) < v1alpha1.MaxAdvised {
			all = append(all, v1alpha1.AdvisedInterval{Network: network, Max: metav1.Duration{Duration: advised[network]}})
		}
	}
	return all
}

func clampInt32(n int) int32 { return int32(min(max(n, 0), math.MaxInt32)) }
