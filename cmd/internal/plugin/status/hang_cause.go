package status

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
)

// adviceByCause tells the user what to do about each cause of a hang.
var adviceByCause = map[v1alpha1.CauseReason]string{
	v1alpha1.CauseBurnsCPU:     "Take a CPU profile to find the loop, and then restart the pod.",
	v1alpha1.CauseThrottled:    "Raise its CPU limit, or add pods.",
	v1alpha1.CauseMemoryLimit:  "Raise its memory limit, or look for a leak.",
	v1alpha1.CauseIdle:         "Take a thread dump to see where it stands, and then restart the pod.",
	v1alpha1.CauseWaitsForPeer: "Check that server, and the network to it.",
}

// DescribeCause returns the sentence of a cause, followed by advice.
func DescribeCause(c *v1alpha1.HangCause) string {
	return output.Sentence(c.Message) + " " + cmp.Or(adviceByCause[c.Reason], "Look at the pod's logs. If this lasts, restart the pod.")
}

// NewestWithCause returns the newest Failover that has a cause and matches, or nil.
func NewestWithCause(failovers []v1alpha1.Failover, matches func(*v1alpha1.Failover) bool) (newest *v1alpha1.Failover) {
	for i := range failovers {
		if fo := &failovers[i]; fo.Status.Cause != nil && matches(fo) && (newest == nil || newest.CreationTimestamp.Before(&fo.CreationTimestamp)) {
			newest = fo
		}
	}
	return newest
}

// CauseOfFailure explains why one of the failed servers of a Presence hangs now. It returns "" if no Failover says so.
func CauseOfFailure(p *v1alpha1.Presence, failed []v1alpha1.MemberStatus, failovers []v1alpha1.Failover) string {
	fo := NewestWithCause(failovers, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && !fo.ClosesStuckConnections() && slices.ContainsFunc(failed, func(m v1alpha1.MemberStatus) bool {
			return m.Name == fo.Spec.Server && (IsFailoverInProgress(fo) || !fo.CreationTimestamp.Time.Before(m.Since.Truncate(time.Second)))
		})
	})
	switch {
	case fo == nil:
		return ""
	case len(failed) > 1:
		return fo.Spec.Server + ": " + DescribeCause(fo.Status.Cause)
	}
	return DescribeCause(fo.Status.Cause)
}

// CauseOfStuckProcess explains why the process hangs that the condition Healthy describes, or returns "".
func CauseOfStuckProcess(p *v1alpha1.Presence, healthyMessage string, failovers []v1alpha1.Failover) string {
	fo := NewestWithCause(failovers, func(fo *v1alpha1.Failover) bool {
		process, _, _ := strings.Cut(fo.Spec.Evidence, ". Connections")
		return fo.Namespace == p.Namespace && fo.Spec.Presence == p.Name && fo.ClosesStuckConnections() && process != "" && strings.HasPrefix(healthyMessage, process)
	})
	if fo == nil {
		return ""
	}
	return DescribeCause(fo.Status.Cause)
}
