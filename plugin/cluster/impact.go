package cluster

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// maxImpactDelay is how long after the start of a Failover its status.impact.after can still be expected.
const maxImpactDelay = time.Minute

// IsFailoverUndone reports whether Rollcall has taken a move back.
func IsFailoverUndone(fo *v1alpha1.Failover) bool { return FailoverState(fo) == v1alpha1.ReasonUndone }

// LastMoveIfUndone returns the newest Failover that matches if it was undone, and otherwise nil.
func LastMoveIfUndone(failovers []v1alpha1.Failover, matches func(*v1alpha1.Failover) bool) *v1alpha1.Failover {
	newest := NewestFailover(failovers, matches)
	if newest == nil || !IsFailoverUndone(newest) {
		return nil
	}
	return newest
}

// DescribeImpact returns two lines about what clients got before and after a Failover. It returns nil if their
// requests weren't counted.
func DescribeImpact(fo *v1alpha1.Failover, now time.Time) []string {
	impact := fo.Status.Impact
	if impact == nil {
		return nil
	}
	label, after := "After: ", "not measured."
	if IsFailoverUndone(fo) {
		label = "After the move: " // not after the undo
	}
	if impact.After != nil {
		after = describeExperience(*impact.After)
	} else if IsFailoverInProgress(fo) || now.Sub(fo.CreationTimestamp.Time) < maxImpactDelay {
		after = "not measured yet."
	}
	return []string{"Before: " + describeExperience(impact.Before), label + after}
}

func describeExperience(e v1alpha1.ClientExperience) string {
	text := fmt.Sprintf("%d of %d requests failed", e.Failed, e.Requests)
	switch e.Requests {
	case 0:
		text = "no request ended"
	case 1:
		text = fmt.Sprintf("%d of 1 request failed", e.Failed)
	}
	if e.Wait.Duration > 0 {
		text += ", and a typical client waited " + formatWait(e.Wait.Duration)
	}
	switch e.Waiting {
	case 0:
		return text + "."
	case 1:
		return text + ". 1 client was still waiting."
	}
	return fmt.Sprintf("%s. %d clients were still waiting.", text, e.Waiting)
}

// formatWait rounds as the web page does.
func formatWait(d time.Duration) string {
	if d < time.Millisecond {
		return "less than 1 ms"
	}
	d = d.Round(time.Millisecond)
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
