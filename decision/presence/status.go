package presence

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// maxSessionAffinities is the limit of status.sessionAffinities in the CRD.
const maxSessionAffinities = 128

// BuildStatus computes the current status of a Presence. last is its previous status.
func BuildStatus(last v1alpha1.PresenceStatus, r *assess.Result, group *assess.MemberGroup) v1alpha1.PresenceStatus {
	controller := r.Controller
	status := v1alpha1.PresenceStatus{
		ObservedGeneration: group.Presence.Generation,
		Subject:            group.MemberKind,
		Conditions:         slices.Clone(last.Conditions),
		Problems:           slices.Clone(last.Problems),
	}
	s := editStatus(&status, group.Presence, controller.Now)
	switch group.MemberKind {
	case v1alpha1.SubjectServers:
		s.Mode = string(group.Presence.Spec.Servers.Failover.Mode)
	case v1alpha1.SubjectNodes:
		s.Mode = nodesModeColumn(group.Presence)
	}
	if group.RejectReason != "" {
		rejected := problem.New(group.RejectReason, group.RejectCause)
		if group.RejectReason == v1alpha1.ReasonServiceUnusable {
			rejected = problem.OfService(group.Presence)
		}
		s.report(v1alpha1.ConditionAccepted, metav1.ConditionFalse, rejected)
		s.report(v1alpha1.ConditionReady, metav1.ConditionFalse, rejected)
		for _, c := range last.Conditions {
			if c.Type != v1alpha1.ConditionAccepted && c.Type != v1alpha1.ConditionReady {
				s.remove(c.Type) // it isn't known for a rejected Presence
			}
		}
		s.Reason = group.RejectReason
		return status
	}
	s.set(v1alpha1.ConditionAccepted, metav1.ConditionTrue, v1alpha1.ReasonHonoured, "Rollcall applies the spec.")
	ready := true
	switch {
	case controller.StoreUnavailableFor >= verdict.StoreOutageLimit:
		ready = false
		s.set(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonStoreAway, "Rollcall's etcd doesn't answer, so Rollcall moves no clients. "+
			"The counts are the last known.")
	case !controller.WarmedUp:
		ready = false
		s.set(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonWarmingUp, "The controller has just started. "+
			"It detects failures and moves clients in a few seconds.")
	default:
		s.set(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging, "The controller receives reports and detects failures.")
	}
	s.setFrozenCondition(group, group.ReportedBrake(r))
	s.setObserversCondition(group, group.ObserverCoverage(r))
	s.setCalibratingCondition(group)
	if group.MemberKind != v1alpha1.SubjectNodes {
		s.setProbeCondition(group)
		s.setDivertedCondition(group)
	}
	s.Sever, s.OtherPorts = severStatus(group), group.Diversion.OtherPorts
	s.SessionAffinities = group.Diversion.Affinities[:min(len(group.Diversion.Affinities), maxSessionAffinities)]
	s.RoutedServices = group.RoutedServices()
	// A controller that isn't ready may not know of a pause, so it only ever turns this off.
	s.FollowsEndpoints = group.MayFollow() && (ready || last.FollowsEndpoints)
	s.RoomForUnready = roomForUnready(group)
	if !ready && meta.FindStatusCondition(last.Conditions, v1alpha1.ConditionHealthy) != nil {
		// Keep the last known counts, because the controller has no current data.
		s.Counts, s.NotAlive, s.TroubledPods, s.AdvisedIntervals = last.Counts, last.NotAlive, last.TroubledPods, last.AdvisedIntervals
	} else {
		s.setHealth(group)
		if group.MemberKind == v1alpha1.SubjectNodes {
			s.setNodeFailoverConditions(group)
			s.setSpreadCondition(r.Inventory, group)
		} else {
			s.setKernelAskedCondition(group)
			s.setClientsFollowCondition(group)
		}
		s.setBalancedCondition(group.PlanDecision.Balance)
	}
	if p := group.Diversion.NoEndpointsProblem(); p.Exists() { // the pods may be alive, but no client reaches them
		s.report(v1alpha1.ConditionHealthy, metav1.ConditionFalse, p)
	}
	s.Reason = SummaryReason(group.Presence, s.Conditions)
	return status
}

// setDivertedCondition sets the condition Diverted. Only the pods of Services have it.
func (s statusEditor) setDivertedCondition(group *assess.MemberGroup) {
	if !arePodsOfServices(group) {
		s.remove(v1alpha1.ConditionDiverted)
		return
	}
	canDivert, p := group.Diversion.DivertedCondition()
	s.report(v1alpha1.ConditionDiverted, conditionStatus(canDivert), p)
}

func arePodsOfServices(group *assess.MemberGroup) bool {
	return group.MemberKind == v1alpha1.SubjectServers && !group.Presence.Spec.Servers.Probe.Heartbeats()
}

// severStatus returns status.sever, which shows how long a pod may stall before Rollcall closes its
// connections. It returns nil if no such delay applies to the Presence.
func severStatus(group *assess.MemberGroup) *v1alpha1.SeverStatus {
	if spec := group.Presence.Spec.Servers; spec == nil || spec.Probe.Heartbeats() || !spec.Failover.Sever.Severs() {
		return nil
	}
	return &v1alpha1.SeverStatus{After: metav1.Duration{Duration: group.SeverAfter()}}
}

// notFrozenMessage returns the message for a Frozen condition that is False. The message points out if the
// mode of the Presence prevents failover anyway.
func notFrozenMessage(group *assess.MemberGroup) string {
	switch {
	case !isModeEnabled(group.Presence):
		return "Failover isn't stopped, but the mode is Off: Rollcall takes no action."
	case cluster.IsObservedOnly(group.Presence):
		return problem.Usual(v1alpha1.ReasonObserveOnly).Message()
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
func (s statusEditor) setFrozenCondition(group *assess.MemberGroup, brake verdict.Brake) {
	switch shared := group.SharedDependencyProblem(); {
	case group.MemberKind == v1alpha1.SubjectClients:
		s.set(v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, "Rollcall takes no action on a Presence of clients. "+
			"The Presence of their servers says whether clients are moved.")
	case shared.Exists() && (!brake.FailoverStopped || brake.IsStoppedByLimit()):
		shared.Cause = strings.TrimSpace(brake.Message + " " + shared.Cause) // the dependency explains why many pods have failed
		s.report(v1alpha1.ConditionFrozen, metav1.ConditionTrue, shared.WithFirstFix(brake.Fix))
	case brake.FailoverStopped:
		stopped := problem.New(brake.Reason, "Failover is stopped. "+brake.Message)
		s.report(v1alpha1.ConditionFrozen, metav1.ConditionTrue, stopped.WithFirstFix(brake.Fix))
	case group.PlanDecision.BlockedByCapacity:
		full := problem.New(v1alpha1.ReasonNoHeadroom, group.PlanDecision.BlockedMessage)
		s.report(v1alpha1.ConditionFrozen, metav1.ConditionTrue, full.WithFirstFix(group.PlanDecision.BlockedFix))
	default:
		message := notFrozenMessage(group)
		if group.PlanDecision.BlockedMessage != "" {
			message += " Not now: " + group.PlanDecision.BlockedMessage
		}
		s.report(v1alpha1.ConditionFrozen, metav1.ConditionFalse, problem.New(v1alpha1.ReasonNotFrozen, message).WithFix(group.PlanDecision.BlockedFix))
	}
}

// setCalibratingCondition sets the condition Calibrating. Pods without a health check don't have it.
func (s statusEditor) setCalibratingCondition(group *assess.MemberGroup) {
	if group.MemberKind != v1alpha1.SubjectServers || group.Presence.Spec.Servers.Probe.OnlyProgress() || isKernelOnly(group.Presence) {
		s.remove(v1alpha1.ConditionCalibrating)
		return
	}
	c, limit := group.AnswerTimeBaseline, group.Presence.Spec.Servers.Overload.AnswerTime.Duration
	usual := c.UsualAnswerTime.Round(100 * time.Microsecond)
	switch {
	case c.UsualAnswerTime == 0:
		s.set(v1alpha1.ConditionCalibrating, metav1.ConditionTrue, v1alpha1.ReasonMeasuring,
			fmt.Sprintf("Measuring how long healthy servers take to answer. This needs %v of steady answers. Failover works meanwhile.",
				verdict.AnswerTimeSettlePeriod))
	case !c.FitsLimit(limit):
		p := problem.Newf(v1alpha1.ReasonAnswerTimeTooShort,
			"Healthy servers take up to %v to answer. That is close to the limit of %v, so a busy server may count as overloaded.", usual, limit)
		s.report(v1alpha1.ConditionCalibrating, metav1.ConditionTrue, p.WithFix(fmt.Sprintf("Set servers.overload.answerTime to %v.", c.SuggestedLimit())))
	default:
		s.set(v1alpha1.ConditionCalibrating, metav1.ConditionFalse, v1alpha1.ReasonCalibrated,
			fmt.Sprintf("Healthy servers take up to %v to answer. The limit servers.overload.answerTime is %v.", usual, limit))
	}
}
