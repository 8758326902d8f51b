package presence

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// maxMessageLength is the API's limit for the length of a message in status.notAlive, in characters.
const maxMessageLength = 1024

// BuildStatus computes the current status of a Presence. last is its previous status.
func BuildStatus(last v1alpha1.PresenceStatus, r *assess.Result, group *assess.MemberGroup) v1alpha1.PresenceStatus {
	w := r.Controller
	s := v1alpha1.PresenceStatus{
		ObservedGeneration: group.Presence.Generation,
		Subject:            group.MemberKind,
		Conditions:         slices.Clone(last.Conditions),
	}
	set := func(kind string, status metav1.ConditionStatus, reason, message string) {
		meta.SetStatusCondition(&s.Conditions, metav1.Condition{
			Type: kind, Status: status, Reason: reason, Message: message,
			ObservedGeneration: group.Presence.Generation, LastTransitionTime: cluster.APITime(w.Now),
		})
	}
	switch group.MemberKind {
	case v1alpha1.SubjectServers:
		s.Mode = string(group.Presence.Spec.Servers.Failover.Mode)
	case v1alpha1.SubjectNodes:
		s.Mode = nodesModeColumn(group.Presence)
	}
	if group.RejectReason != "" {
		set(v1alpha1.ConditionAccepted, metav1.ConditionFalse, group.RejectReason, group.RejectMessage)
		set(v1alpha1.ConditionReady, metav1.ConditionFalse, group.RejectReason, group.RejectMessage)
		s.Conditions = slices.DeleteFunc(s.Conditions, func(c metav1.Condition) bool {
			return c.Type != v1alpha1.ConditionAccepted && c.Type != v1alpha1.ConditionReady // the other conditions aren't known for a rejected Presence
		})
		s.Reason = group.RejectReason
		return s
	}
	set(v1alpha1.ConditionAccepted, metav1.ConditionTrue, v1alpha1.ReasonHonoured, "Rollcall applies the spec.")
	ready := true
	switch {
	case w.StoreUnavailableFor >= verdict.StoreOutageLimit:
		ready = false
		set(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonStoreAway, "Rollcall's etcd doesn't answer, so Rollcall moves no clients. The counts are the last known.")
	case !w.WarmedUp:
		ready = false
		set(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonWarmingUp, "The controller has just started. It detects failures and moves clients in a few seconds.")
	default:
		set(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging, "The controller receives reports and detects failures.")
	}
	setFrozenCondition(group, group.FailoverBrake(r), set)
	setObserversCondition(group, group.ObserverCoverage(r), set)
	setCalibratingCondition(&s, group, set)
	if group.MemberKind != v1alpha1.SubjectNodes {
		setDivertedCondition(&s, group, set)
	}
	s.Sever, s.OtherPorts = severStatus(group), group.Diversion.OtherPorts
	if !ready && meta.FindStatusCondition(last.Conditions, v1alpha1.ConditionHealthy) != nil {
		// Keep the last known counts, because the controller has no current data.
		s.Counts, s.NotAlive, s.AdvisedIntervals = last.Counts, last.NotAlive, last.AdvisedIntervals
	} else {
		setHealthStatus(&s, group, set)
		if group.MemberKind == v1alpha1.SubjectNodes {
			setNodeFailoverConditions(&s, group, set)
			setSpreadCondition(&s, r.Inventory, group, set)
		} else {
			setKernelAskedCondition(&s, group.KernelReports(), !isKernelOnly(group.Presence), withHandoverProblem(group, withRequestNotes(group, set)))
		}
		setBalancedCondition(&s, group, set)
	}
	if why, message := group.Diversion.NoEndpointsCondition(); why != "" { // the servers may be alive, but no client reaches them
		set(v1alpha1.ConditionHealthy, metav1.ConditionFalse, why, truncateMessage(message))
	}
	s.Reason = SummaryReason(group.Presence, s.Conditions)
	return s
}

// severStatus returns status.sever, which shows how long a server may stall before Rollcall closes its
// connections. It returns nil if no such delay applies to the Presence.
func severStatus(group *assess.MemberGroup) *v1alpha1.SeverStatus {
	if spec := group.Presence.Spec.Servers; spec == nil || spec.Probe.Heartbeats() || !spec.Failover.Sever.Severs() {
		return nil
	}
	return &v1alpha1.SeverStatus{After: metav1.Duration{Duration: group.SeverAfter()}}
}

type conditionSetter = func(kind string, status metav1.ConditionStatus, reason, message string)

// notFrozenMessage returns the message for a Frozen condition that is False. The message points out if the
// mode of the Presence prevents failover anyway.
func notFrozenMessage(group *assess.MemberGroup) string {
	switch {
	case !isModeEnabled(group.Presence):
		return "Failover isn't stopped, but the mode is Off: Rollcall takes no action."
	case cluster.IsObservedOnly(group.Presence):
		return cluster.ObserveOnlyMessage
	case group.MemberKind == v1alpha1.SubjectNodes && group.Presence.Spec.Nodes.OnDead.Mode == v1alpha1.OnDeadTaint:
		return "Nothing stops Rollcall from tainting a dead node."
	case hasAutomaticNodeFailover(group.Presence):
		return "Nothing stops Rollcall from moving the clients of a failed node."
	case group.MemberKind == v1alpha1.SubjectServers && group.Presence.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic:
		if !group.Presence.Spec.Servers.Probe.Heartbeats() && !group.Diversion.CanDivert() {
			return "Failover isn't stopped, but the condition Diverted says why clients can't be moved."
		}
		return "Nothing stops a failover."
	}
	return "Failover isn't stopped, but the mode is Advise: Rollcall only says what it would do."
}

// setFrozenCondition sets the condition Frozen.
func setFrozenCondition(group *assess.MemberGroup, brake verdict.Brake, set conditionSetter) {
	switch {
	case group.MemberKind == v1alpha1.SubjectClients:
		set(v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, "Rollcall takes no action on a Presence of clients. The Presence of their servers says whether clients are moved.")
	case group.SharedPeerMessage() != "" && (!brake.FailoverStopped || brake.IsStoppedByLimit()):
		set(v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonSharedPeer, strings.TrimSpace(brake.Message+" "+group.SharedPeerMessage())) // the peer explains why many servers have failed
	case brake.FailoverStopped:
		set(v1alpha1.ConditionFrozen, metav1.ConditionTrue, brake.Reason, "Failover is stopped. "+brake.Message)
	case group.PlanDecision.BlockedByCapacity:
		set(v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonNoHeadroom, group.PlanDecision.BlockedMessage)
	default:
		message := notFrozenMessage(group)
		if group.PlanDecision.BlockedMessage != "" {
			message += " Not now: " + group.PlanDecision.BlockedMessage
		}
		set(v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, message)
	}
}

// setCalibratingCondition sets the condition Calibrating. Servers without a health check don't have it.
func setCalibratingCondition(s *v1alpha1.PresenceStatus, group *assess.MemberGroup, set conditionSetter) {
	if group.MemberKind != v1alpha1.SubjectServers || group.Presence.Spec.Servers.Probe.OnlyProgress() || isKernelOnly(group.Presence) {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionCalibrating)
		return
	}
	c, limit := group.AnswerTimeBaseline, group.Presence.Spec.Servers.Overload.AnswerTime.Duration
	usual := c.UsualAnswerTime.Round(100 * time.Microsecond)
	switch {
	case c.UsualAnswerTime == 0:
		set(v1alpha1.ConditionCalibrating, metav1.ConditionTrue, v1alpha1.ReasonMeasuring,
			fmt.Sprintf("Measuring how long healthy servers take to answer. This needs %v of steady answers. Failover works meanwhile.", verdict.AnswerTimeSettlePeriod))
	case !c.FitsLimit(limit):
		set(v1alpha1.ConditionCalibrating, metav1.ConditionTrue, v1alpha1.ReasonAnswerTimeTooShort,
			fmt.Sprintf("Healthy servers take up to %v to answer. That is close to the limit of %v, so a busy server may count as overloaded. Set servers.overload.answerTime to %v.", usual, limit, c.SuggestedLimit()))
	default:
		set(v1alpha1.ConditionCalibrating, metav1.ConditionFalse, v1alpha1.ReasonCalibrated,
			fmt.Sprintf("Healthy servers take up to %v to answer. The limit servers.overload.answerTime is %v.", usual, limit))
	}
}

// statesBySeverity lists the unhealthy states, worst first. status.notAlive is sorted in this order, and the
// worst state of any member becomes the reason of the Healthy condition.
var statesBySeverity = []verdict.State{
	verdict.Dead, verdict.Overloaded, verdict.Orphaned, verdict.Suspect,
	verdict.AgentDown, verdict.Isolated, verdict.Silent, verdict.Unknown,
}

// setHealthStatus sets the counts, the list NotAlive and the condition Healthy.
func setHealthStatus(s *v1alpha1.PresenceStatus, group *assess.MemberGroup, set conditionSetter) {
	if group.MemberKind == v1alpha1.SubjectClients {
		c := group.ClientCounts
		s.AdvisedIntervals = heartbeatIntervalsForStatus(group.AdvisedHeartbeatIntervals)
		s.Counts = v1alpha1.PresenceCounts{
			Members: clampInt32(c.Online + c.Late + c.Orphaned), Alive: clampInt32(c.Online), Suspect: clampInt32(c.Late + c.Orphaned),
		}
		if c.Orphaned > 0 {
			set(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOrphaned,
				fmt.Sprintf("%d clients were connected to a server that has failed, and haven't reached another server yet.", c.Orphaned))
			return
		}
		set(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "Every client is connected to a server that answers.")
		return
	}
	countByState := map[verdict.State]int{}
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
		if i := strings.IndexByte(name, '/'); i >= 0 {
			name = name[i+1:]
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
	if s.Counts.Members == 0 {
		set(v1alpha1.ConditionHealthy, metav1.ConditionUnknown, v1alpha1.ReasonNoMembers, noMembersMessage(group))
		return
	}
	if len(group.StuckServers) > 0 && countByState[verdict.Dead]+countByState[verdict.Overloaded] == 0 {
		set(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonStuckConnections, truncateMessage(stuckMessage(group)))
		return
	}
	for _, state := range statesBySeverity {
		if countByState[state] == 0 {
			continue
		}
		status := metav1.ConditionFalse
		if state == verdict.Unknown {
			status = metav1.ConditionUnknown
		}
		set(v1alpha1.ConditionHealthy, status, string(state),
			fmt.Sprintf("%d of %d %s are %s, for example %s. status.notAlive says why.", countByState[state], s.Counts.Members, strings.ToLower(group.MemberKind), state, s.NotAlive[0].Name))
		return
	}
	set(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive, "All "+strings.ToLower(group.MemberKind)+" are alive.")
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

func truncateMessage(s string) string {
	if len(s) > maxMessageLength && utf8.RuneCountInString(s) > maxMessageLength {
		return string([]rune(s)[:maxMessageLength-1]) + "…"
	}
	return s
}
