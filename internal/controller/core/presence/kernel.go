package presence

import (
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// setKernelAskedCondition sets the number of connections, and the KernelAsked condition, which shows whether
// the severers can inspect the servers' sockets. A Presence of heartbeat servers has neither.
func setKernelAskedCondition(s *v1alpha1.PresenceStatus, all map[string]verdict.KernelObservation, hasProbes bool, set conditionSetter) {
	if len(all) == 0 {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionKernelAsked)
		return
	}
	var unreported, unreadable, portClosed, cannotClose, cannotHandOver []string
	counted, connections := false, 0
	for _, name := range slices.Sorted(maps.Keys(all)) {
		k := all[name]
		switch {
		case !k.ObserverOnline || k.Result == "":
			unreported = append(unreported, name)
			continue
		case k.Result == string(wire.ProbeSocketsUnreadable):
			unreadable = append(unreadable, name)
		case k.Result == string(wire.ProbePortClosed):
			portClosed = append(portClosed, name)
		}
		if k.CannotCloseConnections {
			cannotClose = append(cannotClose, name)
		}
		if k.CannotHandOver != "" {
			cannotHandOver = append(cannotHandOver, name)
		}
		if k.Connections >= 0 {
			counted = true
			connections += k.AllConnections()
		}
	}
	if counted {
		n := clampInt32(connections)
		s.Counts.Connections = &n
	}
	consequence := "Rollcall judges them by probes alone, and can't count or close their connections."
	if !hasProbes {
		consequence = "Rollcall sends them no probes, so it can't tell whether they hang."
	}
	switch {
	case len(unreadable) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonKernelBlind,
			truncateMessage(fmt.Sprintf("The severer can't read the connections of %d of %d servers. %s For example %s: %s.", len(unreadable), len(all), consequence, unreadable[0], all[unreadable[0]].Detail)))
	case len(unreported) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonNoSeverer,
			fmt.Sprintf("No severer is reporting for %d of %d servers, for example %s. %s Run the severer on their nodes (Helm value agent.sever.enabled=true).", len(unreported), len(all), unreported[0], consequence))
	case len(cannotClose) > 0 && all[cannotClose[0]].CannotCloseDetail != "":
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonCannotClose, truncateMessage(
			fmt.Sprintf("The severer can't close the connections of %d of %d servers, for example %s, so their clients would wait for their own timeout. %s.", len(cannotClose), len(all), cannotClose[0], all[cannotClose[0]].CannotCloseDetail)))
	case len(cannotClose) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonCannotClose,
			fmt.Sprintf("The nodes of %d of %d servers, for example %s, have a kernel that can't close connections (it lacks CONFIG_INET_DIAG_DESTROY). Clients of a hung pod there reconnect only after their own timeout.", len(cannotClose), len(all), cannotClose[0]))
	case len(portClosed) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, v1alpha1.ReasonPortClosed,
			fmt.Sprintf("Nothing listens on servers.port of %d of %d servers, for example %s.", len(portClosed), len(all), portClosed[0]))
	case len(cannotHandOver) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonCannotHandOver, truncateMessage(
			fmt.Sprintf("The requests of %d of %d servers can't be handed over, so their clients would get resets. The cause for %s: %s.", len(cannotHandOver), len(all), cannotHandOver[0], all[cannotHandOver[0]].CannotHandOver)))
	default:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, v1alpha1.ReasonKernelAsked, "The severer on every server's node reports its connections.")
	}
}

// setDivertedCondition sets the Diverted and ProbeAccepted conditions. It removes both from a Presence of
// heartbeat servers, to which they don't apply.
func setDivertedCondition(s *v1alpha1.PresenceStatus, group *assess.MemberGroup, set conditionSetter) {
	if group.MemberKind != v1alpha1.SubjectServers || group.Presence.Spec.Servers.Probe.Heartbeats() {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionDiverted)
		setHeartbeatProbeCondition(s, group, set)
		return
	}
	if isKernelOnly(group.Presence) {
		setKernelOnlyCondition(group.Presence, set)
	} else {
		setProbeCondition(s, probeProblemsOf(group), set)
	}
	canDivert, reason, message := group.Diversion.DivertedCondition()
	status := metav1.ConditionFalse
	if canDivert {
		status = metav1.ConditionTrue
	}
	set(v1alpha1.ConditionDiverted, status, reason, truncateMessage(message))
}
