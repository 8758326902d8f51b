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
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
)

// maxListedReasons is the maximum number of distinct probe errors that a condition message lists.
const maxListedReasons = 3

// probeProblems holds what keeps the agents from probing the servers of one Presence.
type probeProblems struct {
	presence types.NamespacedName
	members  int // the total number of servers
	// blocked are the running servers that the agents can't connect to.
	blocked []string
	// refusals maps servers to the error with which they reject the probe, and unmeasured maps servers to the
	// error in reading their metrics.
	refusals, unmeasured map[string]string
	// areMetricsRefused is true if connections for metrics are refused, which a NetworkPolicy may cause.
	areMetricsRefused bool
}

func probeProblemsOf(group *assess.MemberGroup) probeProblems {
	return probeProblems{
		presence: group.Key(), members: len(group.Members), blocked: group.BlockedServers(),
		refusals: group.ProbeRefusals(), unmeasured: group.ProgressMetricErrors(), areMetricsRefused: group.AreMetricsRefused(),
	}
}

// setProbeCondition sets the ProbeAccepted condition.
func setProbeCondition(s *v1alpha1.PresenceStatus, p probeProblems, set conditionSetter) {
	printPolicy := fmt.Sprintf("To print the policy that lets them in: kubectl presence network-policy %s -n %s", p.presence.Name, p.presence.Namespace)
	hint := ""
	if p.areMetricsRefused {
		hint = " If that port is right, a NetworkPolicy may reject the agents. " + printPolicy
	}
	switch {
	case !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionReady): // keep the last known condition
	case len(p.blocked) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeBlocked, fmt.Sprintf(
			"Agents can't connect to a probed port of %d of %d running servers, for example %s, so Rollcall notices only the hangs that their kernels show. The likely cause is a NetworkPolicy that blocks the agents. %s",
			len(p.blocked), p.members, p.blocked[0], printPolicy))
	case len(p.refusals) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeRefused, truncateMessage(fmt.Sprintf(
			"%d of %d servers refuse the probe, so Rollcall only acts if they stop answering at all. %s%s", len(p.refusals), p.members, formatExamples(p.refusals), hint)))
	case len(p.unmeasured) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProgressUnknown, truncateMessage(fmt.Sprintf(
			"Rollcall can't tell whether %d of %d servers get work done, so only their health check counts. %s%s", len(p.unmeasured), p.members, formatExamples(p.unmeasured), hint)))
	default:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionTrue, v1alpha1.ReasonProbeAccepted, "No server refuses the probe.")
	}
}

// setHeartbeatProbeCondition sets the ProbeAccepted condition if a Presence has the probe for heartbeat
// servers, but selects other pods. Otherwise it removes the condition.
func setHeartbeatProbeCondition(s *v1alpha1.PresenceStatus, group *assess.MemberGroup, set conditionSetter) {
	switch {
	case !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionReady): // the records in etcd aren't known
	case group.LacksProbe():
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeRefused,
			"The probe is mqtt, which is the default, and only works for Rollcall's own heartbeat servers. Rollcall can't move the clients of these pods. "+
				"Set servers.probe to http, grpc, tcp or progress, such as servers.probe: {http: {path: /healthz}}")
	default:
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionProbeAccepted)
	}
}

// formatExamples lists the first distinct reasons, each with one server as an example.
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
