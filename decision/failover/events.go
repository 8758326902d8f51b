package failover

import (
	"fmt"

	"github.com/dustin/go-humanize/english"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// maxEventNoteLength is how much of a message an Event quotes, in characters.
const maxEventNoteLength = 700

// createdEvent returns the Event that announces a new Failover on its Presence. mode is the spec.mode that the controller
// has asked for, because fo lacks it in a replay of a recording from before 0.7.0.
func createdEvent(presence *v1alpha1.Presence, fo *v1alpha1.Failover, mode v1alpha1.FailoverMode) effect.Event {
	e := effect.Event{
		Regarding: effect.RefOf("Presence", presence), Related: effect.RefOf("Failover", fo),
		Type: corev1.EventTypeNormal, Reason: v1alpha1.EventFailoverCreated, Action: "Failover",
	}
	if isForFailedPod(fo) || fo.ClosesStuckConnections() {
		e.Type = corev1.EventTypeWarning
	}
	verb, object := "moves", "the clients"
	if mode == v1alpha1.ModeAdvise {
		verb = "would move"
	}
	if fo.OfNode() {
		object = "the clients of the pods"
	} else if fo.Spec.Reason == v1alpha1.FailoverSurplus {
		object = "the surplus clients"
	} else if fo.Trims() {
		verb, object = "closes", "up to "+countConnections(int(*fo.Spec.Count))
	} else if fo.ClosesStuckConnections() {
		object = "the " + countClients(*fo.Spec.Count) + " of one hung process"
	} else if fo.Spec.Count != nil {
		object = countClients(*fo.Spec.Count)
	} else if fo.Spec.Clients > 0 { // Clients is zero until the severer has counted the connections
		object = countClients(fo.Spec.Clients)
	}
	e.Note = fmt.Sprintf("%s: Failover %s %s %s of %s", fo.Spec.Reason, fo.Name, verb, object, fo.Spec.Server)
	return e
}

func countClients(n int32) string { return english.Plural(int(n), "client", "") }

func countConnections(n int) string { return english.Plural(n, "connection", "") }

// StoppedProblem explains why failover is stopped. A Failover that must wait for the brake shows this text in its
// status.
func StoppedProblem(b verdict.Brake) problem.Problem {
	return problem.Newf(b.Reason, "Failover is stopped (%s): %s", b.Reason, b.Message)
}

// advisedMessageOf says why a Failover has moved no clients, and how to change that.
func advisedMessageOf(fo *v1alpha1.Failover, in StepInput) string {
	if in.IsObservedOnly {
		return "No clients were moved. " + problem.Usual(v1alpha1.ReasonObserveOnly).Message()
	}
	if in.FailoverMode != v1alpha1.ModeAdvise {
		return onlyAdviceMessage
	}
	if derivation.IsDerivedName(fo.Spec.Presence) {
		return "The mode of the Presence is Advise, so Rollcall moved no clients. To have them moved, give the Service the label " + v1alpha1.ModeLabel + "=Automatic."
	}
	return advisedMessage
}

// endedEvents returns the Kubernetes Event about the outcome of a Failover. In Advise mode it returns
// nothing, because the Event about the Failover's creation is enough.
func endedEvents(fo *v1alpha1.Failover) []effect.Effect {
	e := effect.Event{Regarding: effect.RefOf("Failover", fo), Action: "Failover"}
	switch ProcessingReason(fo) {
	case v1alpha1.ReasonAdvised:
		return nil
	case v1alpha1.ReasonMoved, v1alpha1.ReasonRecovered:
		e.Type, e.Reason = corev1.EventTypeNormal, v1alpha1.EventFailoverSucceeded
	default:
		e.Type, e.Reason = corev1.EventTypeWarning, v1alpha1.EventFailoverFailed
	}
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
	if fo.OfNode() {
		e.Note = fmt.Sprintf("%s, node %s: %s", c.Reason, fo.Spec.Server, truncate(c.Message, maxEventNoteLength))
		return []effect.Effect{e}
	}
	e.Note = WithCause(fmt.Sprintf("%s, server %s, %d moved: %s", c.Reason, fo.Spec.Server, fo.Status.Moved, c.Message), fo.Status.Cause)
	return []effect.Effect{e}
}
