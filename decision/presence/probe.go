package presence

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// maxListedReasons is the maximum number of distinct probe errors that a condition message lists.
const maxListedReasons = 3

// probeProblems holds what keeps the agents from probing the pods of one Presence.
type probeProblems struct {
	presence types.NamespacedName
	members  int // the total number of pods
	// blocked are the running pods that the agents can't connect to.
	blocked []string
	// refusals maps pods to the error with which they reject the probe, and unmeasured maps pods to the
	// error in reading their metrics.
	refusals, unmeasured map[string]string
	// areMetricsRefused is true if connections for metrics are refused, which a NetworkPolicy may cause.
	areMetricsRefused bool
}

func probeProblemsOf(group *assess.MemberGroup) probeProblems {
	p := probeProblems{
		presence: group.Key(), members: len(group.Members), blocked: group.BlockedPods(),
		refusals: group.ProbeRefusals(), unmeasured: group.ProgressMetricErrors(), areMetricsRefused: group.AreMetricsRefused(),
	}
	dropJoiningAndLeaving(group, p.refusals)
	dropJoiningAndLeaving(group, p.unmeasured)
	return p
}

// setProbeCondition sets the ProbeAccepted condition. A Presence of a Service's pods has this condition. A
// Presence with the probe mqtt has it only to report that its pods aren't heartbeat servers.
func (s statusEditor) setProbeCondition(group *assess.MemberGroup) {
	const kind = v1alpha1.ConditionProbeAccepted
	switch {
	case arePodsOfServices(group) && isKernelOnly(group.Presence):
		s.report(kind, metav1.ConditionTrue, kernelOnlyProblem(group.Presence))
	case !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionReady): // keep the last known condition
	case arePodsOfServices(group):
		if p := probeProblemsOf(group).worst(); p.Exists() {
			s.report(kind, metav1.ConditionFalse, p)
		} else {
			s.set(kind, metav1.ConditionTrue, v1alpha1.ReasonProbeAccepted, "No server refuses the probe.")
		}
	case group.LacksProbe():
		p := problem.New(v1alpha1.ReasonProbeRefused,
			"The probe is mqtt, which is the default, and only works for Rollcall's own heartbeat servers. Rollcall can't move the clients of these pods.")
		s.report(kind, metav1.ConditionFalse, p.WithFix("Set servers.probe to http, grpc, tcp or progress, such as servers.probe: {http: {path: /healthz}}"))
	default:
		s.remove(kind)
	}
}

// worst returns the problem that limits the probes most.
func (p probeProblems) worst() problem.Problem {
	printPolicy := fmt.Sprintf("To print the policy that lets them in: kubectl presence network-policy %s -n %s", p.presence.Name, p.presence.Namespace)
	var worst problem.Problem
	switch {
	case len(p.blocked) > 0:
		return problem.Newf(v1alpha1.ReasonProbeBlocked, "Agents can't connect to a probed port of %d of %d running servers, for example %s, "+
			"so Rollcall notices only the hangs that their kernels show. The likely cause is a NetworkPolicy that blocks the agents.",
			len(p.blocked), p.members, p.blocked[0]).WithFix(printPolicy)
	case len(p.refusals) > 0:
		worst = problem.Newf(v1alpha1.ReasonProbeRefused, "%d of %d servers refuse the probe, so Rollcall only acts if they stop answering at all. %s",
			len(p.refusals), p.members, formatExamples(p.refusals))
	case len(p.unmeasured) > 0:
		worst = problem.Newf(v1alpha1.ReasonProgressUnknown, "Rollcall can't tell whether %d of %d servers get work done, "+
			"so only their health check counts. %s",
			len(p.unmeasured), p.members, formatExamples(p.unmeasured))
	}
	if worst.Exists() && p.areMetricsRefused {
		worst.Fix += " If the port is right, a NetworkPolicy may reject the agents. " + printPolicy
	}
	return worst
}

// formatExamples lists the first distinct reasons, each with one pod as an example.
func formatExamples(reasons map[string]string) string {
	var sentences, listed []string
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		if len(listed) < maxListedReasons && !slices.Contains(listed, reasons[name]) {
			listed = append(listed, reasons[name])
			sentences = append(sentences, name+": "+reasons[name]+".")
		}
	}
	return strings.Join(sentences, " ")
}
