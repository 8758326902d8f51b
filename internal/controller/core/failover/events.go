package failover

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// maxNote is how much of a message an Event quotes, in characters.
const maxNote = 700

// created announces a decision on the Presence.
func created(presence *v1alpha1.Presence, fo *v1alpha1.Failover, advised bool) effect.Event {
	e := effect.Event{
		Regarding: effect.RefOf("Presence", presence), Related: effect.RefOf("Failover", fo),
		Type: corev1.EventTypeNormal, Reason: "FailoverCreated", Action: "Failover",
	}
	if faulty(fo) {
		e.Type = corev1.EventTypeWarning
	}
	does, who := "moves", "the clients"
	if advised {
		does = "would move"
	}
	if fo.OfNode() {
		who = "the clients of the pods"
	} else if fo.Trims() {
		does, who = "closes", fmt.Sprintf("up to %d connections", *fo.Spec.Count)
	} else if fo.Spec.Count != nil {
		who = fmt.Sprintf("%d clients", *fo.Spec.Count)
	} else if fo.Spec.Clients > 0 { // 0: the severer hasn't counted them yet
		who = fmt.Sprintf("%d clients", fo.Spec.Clients)
	}
	e.Note = fmt.Sprintf("%s: Failover %s %s %s of %s", fo.Spec.Reason, fo.Name, does, who, fo.Spec.Server)
	return e
}

// ended returns the Event about the outcome of a Failover. There is none if the Failover only
// advises, because the Event about its creation says everything.
func ended(fo *v1alpha1.Failover) []effect.Effect {
	e := effect.Event{Regarding: effect.RefOf("Failover", fo), Action: "Failover"}
	switch Outcome(fo) {
	case v1alpha1.ReasonAdvised:
		return nil
	case v1alpha1.ReasonMoved, v1alpha1.ReasonRecovered:
		e.Type, e.Reason = corev1.EventTypeNormal, "FailoverSucceeded"
	default:
		e.Type, e.Reason = corev1.EventTypeWarning, "FailoverFailed"
	}
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
	if fo.OfNode() {
		e.Note = fmt.Sprintf("%s, node %s: %s", c.Reason, fo.Spec.Server, shorten(c.Message, maxNote))
		return []effect.Effect{e}
	}
	e.Note = fmt.Sprintf("%s, server %s, %d moved: %s", c.Reason, fo.Spec.Server, fo.Status.Moved, c.Message)
	return []effect.Effect{e}
}
