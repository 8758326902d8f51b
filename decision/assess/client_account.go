package assess

import (
	"cmp"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// accountOfClients says what has become of a troubled pod's clients. fo has the pod's directive, or is nil. The result
// is zero if no severer counts them.
func (g *MemberGroup) accountOfClients(s *plan.PodState, k *verdict.KernelObservation, fo *v1alpha1.Failover) (a v1alpha1.ClientAccount) {
	if !k.ObserverOnline || k.Connections < 0 || s.Verdict.State == verdict.Dead {
		return a
	}
	a.Remaining = int32(max(k.AllConnections(), k.WaitingConnections))
	if fo != nil {
		a.Moved = fo.Status.Moved
	}
	// The severer's regular count can be older than the Failover's.
	if fo != nil && failover.DrainsPod(fo) && (failover.IsMovingClients(fo) || failover.ProcessingReason(fo) == v1alpha1.ReasonMoved) {
		a.Remaining = fo.Status.Pending
	}
	if a.Waiting = min(a.Remaining, int32(k.WaitingConnections)); a.Remaining > 0 {
		var until time.Time
		if a.Fate, a.Message, until = g.fateOfClients(s, fo); !until.IsZero() {
			a.Until = new(cluster.APITime(until))
		}
	}
	return a
}

func (g *MemberGroup) fateOfClients(s *plan.PodState, fo *v1alpha1.Failover) (_ v1alpha1.ClientFate, message string, until time.Time) {
	switch {
	case fo == nil:
		return v1alpha1.ClientsStay, "", until
	case failover.IsFinished(fo):
		return v1alpha1.ClientsStay, "Rollcall can't move them, so they stay until they reconnect or the pod ends.", until
	case !failover.DrainsPod(fo):
		return v1alpha1.ClientsMove, "", until
	case fo.Status.Sever == nil && !g.Presence.Spec.Servers.Failover.Sever.Severs():
		return v1alpha1.ClientsStay, "They stay until they reconnect, because servers.failover.sever.mode is Off.", until
	case fo.Status.Sever == nil:
		return v1alpha1.ClientsWait, "Rollcall has given the severer no order yet.", until
	}
	order, stalledSince := fo.Status.Sever, s.Verdict.StalledSince
	switch reason := failover.SeveringReason(fo); {
	case order.Handover.InService:
		return v1alpha1.ClientsWait, failover.ProcessingMessage(fo), until
	case stalledSince.IsZero():
		return v1alpha1.ClientsStay, "They stay as long as the pod answers, " + describeExceptions(order) + ".", until
	case order.ClientsPerSecond == 0 && reason != v1alpha1.ReasonCallersPickedPod:
		return v1alpha1.ClientsWait, describeDeadline(order, g.SeverAfter()), stalledSince.Add(g.SeverAfter())
	case reason == v1alpha1.ReasonWaiting, failover.SevererMessage(fo) == "":
		return v1alpha1.ClientsMove, "", until
	}
	return v1alpha1.ClientsStay, failover.SevererMessage(fo), until
}

// describeExceptions says which clients can leave a pod that answers.
func describeExceptions(order *v1alpha1.SeverOrder) string {
	switch drains, closesSessions := order.Drain.ConnectionsPerSecond > 0, order.Sessions.PerSecond > 0; {
	case drains && closesSessions:
		return "unless they can be drained, or are sessions that lag"
	case drains:
		return "unless they can be drained"
	case closesSessions:
		return "unless they are sessions that lag"
	}
	return "because a reset would fail their requests"
}

func describeDeadline(order *v1alpha1.SeverOrder, deadline time.Duration) string {
	who := "They"
	if order.Handover.ReceiverUID != "" {
		who = "Those that can't be handed over"
	}
	text := fmt.Sprintf("%s get a reset once the pod has hung for %v (servers.failover.sever.after).", who, deadline)
	if after := order.Sessions.After; after != nil && after.Duration < deadline {
		text += fmt.Sprintf(" Sessions get one after %v.", after.Duration)
	}
	return text
}

// StrandedClients counts the clients that wait for a pod that is out of service, and that Rollcall won't move.
func (g *MemberGroup) StrandedClients() (count int) {
	for i := range g.TroubledPods {
		if t := &g.TroubledPods[i]; t.OutOfService && t.WaitsFor == nil && t.Clients.Fate == v1alpha1.ClientsStay {
			count += int(t.Clients.Waiting)
		}
	}
	return count
}

// dependencyOf returns TroubledPod.Dependency. fo is that of accountOfClients.
func (g *MemberGroup) dependencyOf(s *plan.PodState, fo *v1alpha1.Failover) string {
	cause := g.Hangs[s.Name].Cause
	if fo != nil && s.Verdict.State != verdict.Dead {
		cause = cmp.Or(fo.Status.Cause, cause) // without clients, the pod no longer shows what it waited for
	}
	if cause != nil && cause.Reason != v1alpha1.CauseUnknown {
		return cause.Dependency
	}
	if shared := g.firstWithSharedDependency(); shared != "" && s.Verdict.State == verdict.Overloaded {
		return g.Hangs[shared].Dependency.Name // its severer hasn't found the cause yet
	}
	return ""
}
