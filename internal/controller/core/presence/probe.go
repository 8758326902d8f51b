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

// maxRefusals is how many different reasons a message gives.
const maxRefusals = 3

// probed sets the condition ProbeAccepted. refusals and unmeasured are reasons by server, and members
// is the number of servers.
func probed(s *v1alpha1.PresenceStatus, refusals, unmeasured map[string]string, members int, set setter) {
	switch {
	case !meta.IsStatusConditionTrue(s.Conditions, v1alpha1.ConditionReady): // keep the last known
	case len(refusals) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeRefused, shorten(fmt.Sprintf(
			"%d of %d servers refuse the probe, so Rollcall only acts if they stop answering at all. %s", len(refusals), members, examples(refusals))))
	case len(unmeasured) > 0:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProgressUnknown, shorten(fmt.Sprintf(
			"Rollcall can't tell whether %d of %d servers get work done, so only their health check counts. %s", len(unmeasured), members, examples(unmeasured))))
	default:
		set(v1alpha1.ConditionProbeAccepted, metav1.ConditionTrue, v1alpha1.ReasonProbeAccepted, "No server refuses the probe.")
	}
}

// examples names a server for each of the first reasons.
func examples(reasons map[string]string) string {
	var said, why []string
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		if len(why) < maxRefusals && !slices.Contains(why, reasons[name]) {
			why = append(why, reasons[name])
			said = append(said, name+": "+reasons[name]+".")
		}
	}
	return strings.Join(said, " ")
}
