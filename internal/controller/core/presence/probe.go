package presence

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// maxListedReasons is the maximum number of distinct probe errors that a condition message lists.
const maxListedReasons = 3

// setProbeCondition sets the ProbeAccepted condition. refusals maps servers to the error with which they
// reject the probe, and unmeasured maps servers to the error in reading their metrics. members is the total
// number of servers.
func setProbeCondition(s *v1alpha1.PresenceStatus, refusals, unmeasured map[string]string, members int, set conditionSetter) {
	switch {
	case !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionReady): // keep the last known condition
	case len(refusals) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeRefused, truncateMessage(fmt.Sprintf(
			"%d of %d servers refuse the probe, so Rollcall only acts if they stop answering at all. %s", len(refusals), members, formatExamples(refusals))))
	case len(unmeasured) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProgressUnknown, truncateMessage(fmt.Sprintf(
			"Rollcall can't tell whether %d of %d servers get work done, so only their health check counts. %s", len(unmeasured), members, formatExamples(unmeasured))))
	default:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionTrue, v1alpha1.ReasonProbeAccepted, "No server refuses the probe.")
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
