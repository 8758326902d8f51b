package nodes

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// TaintEvents returns the Event that announces a changed taint. There is none if no Presence requests the
// taint.
func TaintEvents(e effect.UpdateTaint) []effect.Effect {
	event := effect.Event{Regarding: e.Presence, Related: effect.ObjectRef{Kind: "Node", Name: e.Node}}
	switch {
	case e.Presence.Name == "":
		return nil
	case e.Op == effect.TaintAdd:
		event.Type, event.Reason, event.Action = corev1.EventTypeWarning, v1alpha1.EventNodeTainted, "Taint"
		event.Note = fmt.Sprintf("%s is dead and was tainted %s:NoExecute: %s", e.Node, v1alpha1.UnreachableTaint, truncate(e.Verdict.Message))
	case e.Op == effect.TaintRemove:
		event.Type, event.Reason, event.Action = corev1.EventTypeNormal, v1alpha1.EventNodeUntainted, "Untaint"
		event.Note = fmt.Sprintf("%s is %s again, and its taint was removed: %s", e.Node, e.Verdict.State, truncate(e.Verdict.Message))
	default:
		return nil
	}
	return []effect.Effect{event}
}

// podsReplacedEvent returns the Kubernetes Event that announces that all pods of a tainted node have been
// replaced on other nodes.
func podsReplacedEvent(presence effect.ObjectRef, node string, pods int, took time.Duration) effect.Event {
	text := fmt.Sprintf("%d pods", pods)
	if pods == 1 {
		text = "1 pod"
	}
	return effect.Event{
		Regarding: presence, Related: effect.ObjectRef{Kind: "Node", Name: node},
		Type: corev1.EventTypeNormal, Reason: v1alpha1.EventPodsElsewhere, Action: "Taint",
		Note: fmt.Sprintf("%s of %s ready on other nodes %v after it was tainted", text, node, took.Round(time.Millisecond)),
	}
}
