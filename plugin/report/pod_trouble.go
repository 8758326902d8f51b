package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// podTrouble is what the clients of a pod get, and whose fault that is.
type podTrouble struct {
	PartyStatus
	Message   string `json:"message,omitempty"`
	IsOnTrial bool   `json:"onTrial,omitempty"`
	// Rule, HeldBack and Clients are those of v1alpha1.TroubledPod.
	Rule     string                 `json:"rule,omitempty"`
	HeldBack string                 `json:"heldBack,omitempty"`
	Clients  v1alpha1.ClientAccount `json:"clients,omitzero"`
	// WaitsFor is the pod's callee, and Culprit the root cause, which may be the same. Both are nil if the pod is
	// the cause itself.
	WaitsFor *Party       `json:"waitsFor,omitempty"`
	Culprit  *PartyStatus `json:"culprit,omitempty"`
	// hasCallee is true if the pod waits for a troubled pod, even in a cycle. It is false for a dependency.
	hasCallee bool
	// answersAgain is true if the hang is over, and the pod isn't back in service yet.
	answersAgain bool
}

// fillTrouble sets Trouble if the pod's Presence lists it as troubled.
func (r *Pod) fillTrouble(s *cluster.Statuses, p *v1alpha1.Presence, pod string) {
	n := newCallGraph(s).findPod(p, pod)
	if n == nil {
		return
	}
	r.Trouble = &podTrouble{
		PartyStatus: n.status(), Message: describeEvidence(n.trouble), IsOnTrial: n.isOnTrial(),
		Rule: n.trouble.Rule, HeldBack: n.trouble.HeldBack, Clients: n.trouble.Clients,
		hasCallee: n.trouble.WaitsFor != nil, answersAgain: n.answersAgain(),
	}
	if n.callee != nil {
		r.Trouble.WaitsFor, r.Trouble.Culprit = &n.callee.Party, new(n.root().status())
	}
	switch obstacle := problem.Obstacle(&p.Status); {
	case n.callee != nil || n.closesCycle:
		// These fixes are for a pod that is at fault. Some advise a restart.
		r.Warnings = slices.DeleteFunc(r.Warnings, func(w conditionSummary) bool {
			return w.Reason == v1alpha1.ReasonStuckConnections || w.Reason == obstacle.Reason
		})
	case obstacle.Exists() && obstacle.Reason != p.Status.Reason && !n.trouble.OutOfService:
		r.Warnings = append(r.Warnings, conditionSummary{Reason: obstacle.Reason, Message: obstacle.Message()})
	}
}

// waitsForCallee reports whether the pod only suffers from another pod. What the severer has found in the pod
// itself then misleads: a pod that waits for its callee can look like a deadlock.
func (r *Pod) waitsForCallee() bool {
	return r.Trouble != nil && r.Trouble.hasCallee || r.judgedCallee() != ""
}

// judgedCallee returns the callee that a controller names, or "". The status may name it only seconds later.
func (r *Pod) judgedCallee() string {
	if r.ControllerJudgement == nil {
		return ""
	}
	return r.ControllerJudgement.WaitsFor
}

// writeHeadline prints what is wrong with the pod in plain words, or else its state.
func (r *Pod) writeHeadline(b *strings.Builder, now time.Time) {
	name, state := r.PodName, r.StateFromPresence
	var symptom v1alpha1.Symptom
	if j := r.ControllerJudgement; j != nil {
		name, now, symptom = j.Pod, j.At, symptomOfReason(j.State, j.Reason)
		state = &reportedPodState{State: j.State, Since: j.Since, Message: j.Message}
	}
	since, message, t := state.Since, state.Message, r.Trouble
	if t != nil {
		symptom, since = t.Symptom, t.Since
		if state.State == string(verdict.Alive) { // the state's message is about probes, and not about the trouble
			message = cmp.Or(t.Message, message)
		}
	}
	var headline string
	switch {
	case t != nil && t.Culprit != nil:
		headline = fmt.Sprintf("Server %s %s%s, because %s.", name, WordsFor(t.Symptom).Singular, forHowLong(t.Since, now), t.describeWait())
	case r.judgedCallee() != "":
		headline = fmt.Sprintf("Server %s waits for %s.", name, r.judgedCallee())
	case t != nil && t.IsOnTrial:
		headline = fmt.Sprintf("Server %s is slow%s, and is out of service on trial.", name, forHowLong(since, now))
	case t != nil && t.answersAgain:
		headline = fmt.Sprintf("Server %s hung, and answers again. Its state is %s.", name, state.State)
	case symptom != "" && state.State == string(verdict.Alive): // the probes don't show the trouble
		headline = fmt.Sprintf("Server %s %s%s.", name, WordsFor(symptom).Singular, forHowLong(since, now))
	case symptom != "":
		headline = fmt.Sprintf("Server %s %s%s. Its state is %s.", name, WordsFor(symptom).Singular, forHowLong(since, now), state.State)
	default:
		headline = fmt.Sprintf("Server %s is %s%s.", name, state.State, forHowLong(since, now))
	}
	fmt.Fprintf(b, "%s\n%s\n", output.SingleLine(headline), output.Sentence(message))
	if t != nil && t.Culprit != nil && *t.WaitsFor != t.Culprit.Party {
		fmt.Fprintln(b, output.Sentence("It waits for "+t.WaitsFor.describe(t.Namespace)+", which only suffers from the same fault"))
	}
	if r.onlySuffers() {
		namespace, _, _ := strings.Cut(name, "/")
		fmt.Fprintln(b, output.Sentence("For the root cause and the next step: kubectl presence why -n "+namespace))
	}
}

// describeWait returns a clause that names the culprit.
func (t *podTrouble) describeWait() string {
	if t.Culprit.Symptom == "" {
		return t.Culprit.describe(t.Namespace) + " keeps it waiting"
	}
	return t.Culprit.describe(t.Namespace) + " " + WordsFor(t.Culprit.Symptom).Singular
}

// symptomOfReason returns SymptomHangs for a verdict that says so, because the state Overloaded also stands for a
// stopped process. Otherwise it returns "".
func symptomOfReason(state, reason string) v1alpha1.Symptom {
	hangs := []string{verdict.ReasonNotAnswering, verdict.ReasonNotReading, verdict.ReasonClientsUnanswered, verdict.ReasonStalled}
	if state == string(verdict.Overloaded) && slices.Contains(hangs, reason) {
		return v1alpha1.SymptomHangs
	}
	return ""
}

// onlySuffers reports whether the pod waits for a callee or for a dependency.
func (r *Pod) onlySuffers() bool {
	return r.waitsForCallee() || r.Trouble != nil && r.Trouble.Culprit != nil
}

// describeWaitingPolicy says what Rollcall does about a pod that only suffers from a fault.
func (r *Pod) describeWaitingPolicy() string {
	if r.Trouble != nil && r.Trouble.OutOfService {
		return "The fault isn't in this pod. Rollcall has taken it out of service, because its clients would go on waiting there."
	}
	return "The fault isn't in this pod, and the pod is in service."
}
