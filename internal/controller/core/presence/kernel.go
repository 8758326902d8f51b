package presence

import (
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// kernels sets the condition KernelAsked and the number of connections. Heartbeat servers have
// neither.
func kernels(s *v1alpha1.PresenceStatus, all map[string]verdict.KernelObservation, set setter) {
	if len(all) == 0 {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionKernelAsked)
		return
	}
	var away, blind, closed, open []string
	counted, connections := false, 0
	for _, name := range slices.Sorted(maps.Keys(all)) {
		k := all[name]
		switch {
		case !k.Online || k.Result == "":
			away = append(away, name)
			continue
		case k.Result == string(wire.ProbeSocketsUnreadable):
			blind = append(blind, name)
		case k.Result == string(wire.ProbePortClosed):
			closed = append(closed, name)
		}
		if k.CannotClose {
			open = append(open, name)
		}
		if k.Connections >= 0 {
			counted = true
			connections += k.Connections
		}
	}
	if counted {
		n := clamp(connections)
		s.Counts.Connections = &n
	}
	const without = "Rollcall judges them by probes alone and can't count their connections."
	switch {
	case len(blind) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonKernelBlind,
			shorten(fmt.Sprintf("The severer can't read the connections of %d of %d servers. %s For example %s: %s.", len(blind), len(all), without, blind[0], all[blind[0]].Detail)))
	case len(away) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonNoSeverer,
			fmt.Sprintf("No severer is reporting for %d of %d servers, for example %s. %s Run the severer on their nodes (Helm value agent.sever.enabled=true).", len(away), len(all), away[0], without))
	case len(open) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonCannotClose,
			fmt.Sprintf("The nodes of %d of %d servers, for example %s, have a kernel that can't close connections (it lacks CONFIG_INET_DIAG_DESTROY). Clients of a hung pod there reconnect only after their own timeout.", len(open), len(all), open[0]))
	case len(closed) > 0:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, v1alpha1.ReasonPortClosed,
			fmt.Sprintf("Nothing listens on servers.port of %d of %d servers, for example %s.", len(closed), len(all), closed[0]))
	default:
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, v1alpha1.ReasonKernelAsked, "The severer on every server's node reports its connections.")
	}
}

// diverted sets the conditions Diverted and ProbeAccepted. Heartbeat servers have neither.
func diverted(s *v1alpha1.PresenceStatus, p *judge.MemberGroup, set setter) {
	if p.Subject != v1alpha1.SubjectServers || p.Presence.Spec.Servers.Probe.Heartbeats() {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionDiverted)
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionProbeAccepted)
		return
	}
	probed(s, p.ProbeRefusals(), p.ProgressProblems(), len(p.Members), set)
	holds, reason, message := p.Diversion.Condition()
	status := metav1.ConditionFalse
	if holds {
		status = metav1.ConditionTrue
	}
	set(v1alpha1.ConditionDiverted, status, reason, shorten(message))
}
