package presence

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// setClientsFollowCondition sets the condition ClientsFollow.
func (s statusEditor) setClientsFollowCondition(group *assess.MemberGroup) {
	if !group.AsksToFollow() {
		s.remove(v1alpha1.ConditionClientsFollow)
		return
	}
	if p := cmp.Or(followObstacle(group), earlyExitProblem(group)); p.Exists() {
		s.report(v1alpha1.ConditionClientsFollow, metav1.ConditionFalse, p)
		return
	}
	message := "The severers move the clients of a pod that Kubernetes has taken out of a Service."
	if d := &group.Diversion; len(d.Affinities) > 0 {
		message += " But Service " + d.DescribeAffinity(d.Affinities[0].Service) + ", so its clients stay."
	}
	s.set(v1alpha1.ConditionClientsFollow, metav1.ConditionTrue, v1alpha1.ReasonFollowsEndpoints, message)
}

// followObstacle returns why servers.followEndpoints moves no client. The Presence must have that field.
func followObstacle(group *assess.MemberGroup) problem.Problem {
	const stay = "Clients stay on a pod that has left its Services, because "
	noEffect := func(cause string) problem.Problem {
		return problem.New(v1alpha1.ReasonCannotFollow, "servers.followEndpoints has no effect, because "+cause)
	}
	switch spec := group.Presence.Spec.Servers; {
	case !spec.Failover.Sever.Severs():
		return noEffect("servers.failover.sever.mode is Off").WithFix("Set servers.failover.sever.mode to Paced, or remove servers.followEndpoints.")
	case !group.HandsOver() && spec.FollowEndpoints.CloseAfter == nil:
		return noEffect("the Presence lets the severer neither drain nor close connections")
	case !isAutomaticMode(group.Presence):
		return problem.New(v1alpha1.ReasonFollowSuspended, stay+"the mode isn't Automatic")
	case group.ControllerState.FailoverPaused:
		return problem.New(v1alpha1.ReasonFollowSuspended, stay+"Rollcall is paused")
	case lacksSeverers(group):
		return noEffect("no severer can move the connections of these pods").WithFix("Look at the condition KernelAsked, which has the cause and the fix.")
	}
	return problem.Problem{}
}

// lacksSeverers reports whether some pods are in service, and no severer could move the clients of any of them.
func lacksSeverers(group *assess.MemberGroup) bool {
	hasPods, closes := false, group.Presence.Spec.Servers.FollowEndpoints.CloseAfter != nil
	canMove := slices.ContainsFunc(group.Members, func(name string) bool {
		e := group.Evidence[name]
		hasPods = hasPods || !e.Starting && !e.Terminating && !group.IsJoiningOrLeaving(name)
		return isReported(&e.Kernel) && e.Kernel.Result != string(wire.ProbeSocketsUnreadable) &&
			(group.HandsOver() && e.Kernel.CannotHandOver == "" || closes && !e.Kernel.CannotCloseConnections)
	})
	return hasPods && !canMove
}

func earlyExitProblem(group *assess.MemberGroup) problem.Problem {
	pod := group.Turnover.EarlyExit
	if pod == nil {
		return problem.Problem{}
	}
	p := problem.Newf(v1alpha1.ReasonExitsTooEarly, "Pod %s had clients, and stopped serving within %v of its deletion. "+
		"That is too soon for a drain, so requests can fail in a rollout.", pod.Name, assess.MinDrainTime)
	if from := group.Presence.Status.FromService; from != nil && !pod.HasPreStop {
		return p.WithFix(cmp.Or(fixWithoutHook[from.PreStop], p.Fix))
	}
	return p
}

// fixWithoutHook replaces the advice to write a preStop hook, where Rollcall adds one or where one could do harm.
var fixWithoutHook = map[v1alpha1.PreStopEligibility]string{
	v1alpha1.PreStopEligible:  "Replace the pods once. New pods get Rollcall's preStop hook if their Service or namespace has the label rollcall.dev/mode=Automatic.",
	v1alpha1.PreStopAllAtOnce: "If old and new pods may run side by side, use the strategy RollingUpdate with maxUnavailable: 0. Until then, a preStop hook would only lengthen the outage.",
	v1alpha1.PreStopOnlyPod:   "If each pod can serve each client, run a second pod. Until then, a preStop hook would only lengthen the outage.",
	v1alpha1.PreStopOwnVolume: "Unless a pod can be a primary, give the container a preStop hook that sleeps for 5 s, and a grace period that is longer.",
}

// maxListedPods is how many unready pods a message names.
const maxListedPods = 5

// unreadyPodsProblem names the unready pods that keep their clients.
func unreadyPodsProblem(group *assess.MemberGroup) problem.Problem {
	names, connections := group.Turnover.UnreadyWithClients, 0
	if len(names) == 0 {
		return problem.Problem{}
	}
	for _, name := range names {
		k := group.Evidence[name].Kernel
		connections += max(k.Connections, k.BusyConnections)
	}
	list := strings.Join(names[:min(len(names), maxListedPods)], ", ")
	if len(names) > maxListedPods {
		list += " and others"
	}
	p := problem.Newf(v1alpha1.ReasonUnreadyWithClients, "%d of %d pods aren't ready, but still have clients: %s. Their requests may fail. Open connections: %d.",
		len(names), len(group.Pods), list, connections)
	if !group.AsksToFollow() {
		return p
	}
	if obstacle := followObstacle(group); obstacle.Exists() {
		return p.WithFix(cmp.Or(obstacle.Fix, problem.UsualFix(cmp.Or(inactiveModeReason(group.Presence), v1alpha1.ReasonPaused))))
	}
	p.Fix = "The Events " + v1alpha1.EventClientsStay + " say why the severer leaves connections alone: kubectl describe presence " +
		group.Presence.Name + " -n " + group.Presence.Namespace
	if after := group.Presence.Spec.Servers.FollowEndpoints.CloseAfter; after != nil {
		return p.WithFirstFix("Check whether servers.followEndpoints.closeAfter (" + after.Duration.String() + ") has passed.")
	}
	return p.WithFirstFix("Set servers.followEndpoints.closeAfter to close connections that can't be drained, such as those with TLS.")
}

// roomForUnready returns the worst answer for any unready pod.
func roomForUnready(group *assess.MemberGroup) v1alpha1.Room {
	worst := policy.Fits
	for i := range group.PlanPodStates {
		if pod := &group.PlanPodStates[i]; pod.IsUnready && group.MayFollow() {
			worst = max(worst, group.PlanDecision.Fits[pod.Name])
		}
	}
	return [...]v1alpha1.Room{policy.MayFit: v1alpha1.RoomDoubtful, policy.DoesNotFit: v1alpha1.RoomNone}[worst]
}
