package presence

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// setKernelAskedCondition sets the number of connections, and the KernelAsked condition, which shows whether
// the severers can inspect the pods' sockets. A Presence of heartbeat servers has neither.
func (s statusEditor) setKernelAskedCondition(group *assess.MemberGroup) {
	reports := group.KernelReports()
	if len(reports) == 0 {
		s.remove(v1alpha1.ConditionKernelAsked)
		return
	}
	s.Counts.Connections = countConnections(reports)
	dropJoiningAndLeaving(group, reports)
	status, found := severersProblem(reports, !isKernelOnly(group.Presence))
	if origins := originsProblem(group, reports); origins.Exists() && !found.Exists() {
		status, found = metav1.ConditionFalse, origins
	}
	switch handover := handoverProblem(group); {
	case found.Exists() && handover.Exists():
		found.Cause += " " + handover.Cause
		found.Fix = strings.TrimSpace(found.Fix + " " + handover.Fix)
	case handover.Exists():
		status, found = metav1.ConditionFalse, handover
	case !found.Exists():
		noProblem := problem.New(v1alpha1.ReasonKernelAsked, "The severer on every server's node reports its connections.")
		found = cmp.Or(requestsProblem(group), unmovableProblem(reports), noProblem)
	}
	s.report(v1alpha1.ConditionKernelAsked, status, found)
}

// originsProblem returns a problem if a severer can't tell which Service some clients came through, and if that matters.
func originsProblem(group *assess.MemberGroup, reports map[string]verdict.KernelObservation) problem.Problem {
	example, count := "", 0
	for name, k := range reports {
		if isReported(&k) && k.CannotTellOrigins != "" {
			example, count = min(cmp.Or(example, name), name), count+1
		}
	}
	if count == 0 || group.IsInterchangeable() {
		return problem.Problem{}
	}
	return problem.Newf(v1alpha1.ReasonOriginsUnknown, "For %d of %d servers, the severer can't tell which Service some clients came through. "+
		"These clients wait until the deadline in a hang, and don't move in a rollout. The cause for %s: %s.",
		count, len(reports), example, strings.TrimSuffix(reports[example].CannotTellOrigins, "."))
}

// dropJoiningAndLeaving removes the entries of the pods that a rollout adds or removes.
func dropJoiningAndLeaving[V any](group *assess.MemberGroup, byPod map[string]V) {
	maps.DeleteFunc(byPod, func(name string, _ V) bool { return group.IsJoiningOrLeaving(name) })
}

func isReported(k *verdict.KernelObservation) bool { return k.ObserverOnline && k.Result != "" }

// countConnections returns the connections of all pods, or nil if no severer counts any.
func countConnections(reports map[string]verdict.KernelObservation) *int32 {
	isCounted, connections := false, 0
	for _, k := range reports {
		if isReported(&k) && k.Connections >= 0 {
			isCounted = true
			connections += k.AllConnections()
		}
	}
	if !isCounted {
		return nil
	}
	return new(clampInt32(connections))
}

// severersProblem returns the status of the condition KernelAsked, and the worst problem that the severers have.
func severersProblem(reports map[string]verdict.KernelObservation, hasProbes bool) (metav1.ConditionStatus, problem.Problem) {
	var unreported, unreadable, portClosed, cannotClose, cannotHandOver []string
	for _, name := range slices.Sorted(maps.Keys(reports)) {
		k := reports[name]
		switch {
		case !isReported(&k):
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
	}
	consequence := "Rollcall judges them by probes alone, and can't count or close their connections."
	if !hasProbes {
		consequence = "Rollcall sends them no probes, so it can't tell whether they hang."
	}
	switch pods := len(reports); {
	case len(unreadable) > 0:
		return metav1.ConditionFalse, problem.Newf(v1alpha1.ReasonKernelBlind,
			"The severer can't read the connections of %d of %d servers. %s For example %s: %s.",
			len(unreadable), pods, consequence, unreadable[0], reports[unreadable[0]].Detail)
	case len(unreported) > 0:
		return metav1.ConditionFalse, problem.Newf(v1alpha1.ReasonNoSeverer,
			"No severer is reporting for %d of %d servers, for example %s. %s", len(unreported), pods, unreported[0], consequence)
	case len(cannotClose) > 0:
		detail := cmp.Or(reports[cannotClose[0]].CannotCloseDetail, "Its node's kernel lacks CONFIG_INET_DIAG_DESTROY")
		return metav1.ConditionFalse, problem.Newf(v1alpha1.ReasonCannotClose,
			"The severer can't close the connections of %d of %d servers, for example %s, so their clients would wait for their own timeout. %s.",
			len(cannotClose), pods, cannotClose[0], detail)
	case len(portClosed) > 0:
		return metav1.ConditionTrue, problem.Newf(v1alpha1.ReasonPortClosed,
			"Nothing listens on servers.port of %d of %d servers, for example %s.", len(portClosed), pods, portClosed[0])
	case len(cannotHandOver) > 0:
		return metav1.ConditionFalse, problem.Newf(v1alpha1.ReasonCannotHandOver,
			"The requests of %d of %d servers can't be handed over, so their clients would get resets. The cause for %s: %s.",
			len(cannotHandOver), pods, cannotHandOver[0], reports[cannotHandOver[0]].CannotHandOver)
	}
	return metav1.ConditionTrue, problem.Problem{}
}
