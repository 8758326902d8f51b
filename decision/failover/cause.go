package failover

import (
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// IsForHang reports whether a Failover is for a pod or a process that hangs. Only such a Failover gets a cause.
func IsForHang(fo *v1alpha1.Failover) bool {
	return !fo.OfNode() && (fo.Spec.Reason == v1alpha1.FailoverOverloaded || fo.ClosesStuckConnections())
}

func isKnown(c *v1alpha1.HangCause) bool { return c != nil && c.Reason != v1alpha1.CauseUnknown }

// setCause stores the cause of the hang in the status. It never replaces a known cause. A later finding says less
// about the hang, because the pod behaves differently once its clients have been moved.
func (s *Step) setCause(c *v1alpha1.HangCause) {
	if c != nil && (s.Status.Cause == nil || !isKnown(s.Status.Cause) && isKnown(c)) {
		s.Status.Cause = c.DeepCopy()
	}
}

// NoteCause records a hang's cause for the Event that announces the queued Failover of a pod.
func (t *Tracker) NoteCause(pod string, cause *v1alpha1.HangCause) {
	if c := t.pendingCreations[pod]; c != nil && IsForHang(c.object) {
		c.cause = cause
	}
}

// WithCause appends a known cause to a message, such as the note of an Event.
func WithCause(note string, c *v1alpha1.HangCause) string {
	if !isKnown(c) {
		return note
	}
	return strings.TrimSuffix(note, ".") + ". " + truncate(c.Message, maxCauseNoteLength)
}

// maxCauseNoteLength is how much of a cause an Event quotes, in characters.
const maxCauseNoteLength = 250
