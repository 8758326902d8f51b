package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Fault is a root cause, and the pods that suffer from it.
type Fault struct {
	// Summary is one sentence that names the culprit and its symptom.
	Summary string `json:"summary"`
	// Culprit has no symptom if it is a dependency, or if no status that the user may read lists it.
	Culprit PartyStatus `json:"culprit"`
	// IsStale is true if the controller can't tell whether the fault lasts.
	IsStale  bool     `json:"stale,omitempty"`
	Evidence []string `json:"evidence,omitempty"`
	// Actions say what Rollcall does, or why it does nothing. Failover is the name of the culprit's Failover.
	Actions  []string `json:"actions,omitempty"`
	Failover string   `json:"failover,omitempty"`
	// Callers wait for the culprit. Those that call it directly come first.
	Callers []Caller `json:"callers,omitempty"`
	// NextStep is advice, and Command helps to follow it.
	NextStep string `json:"nextStep"`
	Command  string `json:"command,omitempty"`
}

// PartyStatus is a Party and its trouble.
type PartyStatus struct {
	Party
	Symptom      v1alpha1.Symptom `json:"symptom,omitempty"`
	Since        time.Time        `json:"since,omitzero"`
	OutOfService bool             `json:"outOfService,omitempty"`
}

// Caller is a pod that only suffers from a fault.
type Caller struct {
	PartyStatus
	// Tier is 1 if the pod calls the culprit, 2 if it calls a pod of tier 1, and so on.
	Tier     int   `json:"tier"`
	WaitsFor Party `json:"waitsFor"`
}

func (n *node) status() PartyStatus {
	if n.trouble == nil {
		return PartyStatus{Party: n.Party}
	}
	return PartyStatus{Party: n.Party, Symptom: n.trouble.Symptom, Since: n.trouble.Since.Time, OutOfService: n.trouble.OutOfService}
}

// faultDescriber puts the faults of a graph into words, for a reader in the namespace home.
type faultDescriber struct {
	*callGraph
	home string
	now  time.Time
}

func (d faultDescriber) describe(root *node) Fault {
	f := Fault{Culprit: root.status()}
	var direct []*node
	for _, n := range d.pods {
		if n != root && n.root() == root {
			f.Callers = append(f.Callers, Caller{PartyStatus: n.status(), Tier: n.tier(), WaitsFor: n.callee.Party})
		}
		if n.callee == root {
			direct = append(direct, n)
		}
	}
	slices.SortFunc(f.Callers, func(a, b Caller) int { return cmp.Or(a.Tier-b.Tier, compareParties(a.Party, b.Party)) })
	if root.trouble != nil {
		d.describePod(&f, root)
	} else {
		d.describeUnlisted(&f, root, direct)
	}
	if f.IsStale {
		f.Summary = "Last known state: " + f.Summary
	}
	return f
}

// describePod fills in a fault whose culprit is a troubled pod.
func (d faultDescriber) describePod(f *Fault, n *node) {
	p, t := n.presence, n.trouble
	f.IsStale = !cluster.IsPresenceReady(p)
	f.Summary = fmt.Sprintf("%s %s%s.", output.Capitalize(n.describe(d.home)), WordsFor(t.Symptom).Singular, forHowLong(t.Since.Time, d.now))
	if t.Message != "" {
		f.Evidence = append(f.Evidence, describeEvidence(t))
	}
	fo := cluster.FailoverOfTrouble(p, t, d.Failovers)
	if fo != nil {
		f.Failover = fo.Name
	}
	if !f.IsStale {
		f.Actions = d.describeActions(n, fo)
	}
	cause := findCause(n, fo)
	switch {
	case n.closesCycle:
		f.Evidence = append(f.Evidence, "The pod also waits for one of its callers, so the root cause is uncertain.")
		f.NextStep, f.Command = "Run this command again in a few seconds. If the pods still wait for each other, read their logs.", podCommand("logs", n)
	case n.answersAgain():
		f.Summary = output.Capitalize(n.describe(d.home)) + " hung, and answers again."
		f.NextStep, f.Command = "Nothing is urgent. Find out why it hung.", podCommand("presence why", n)
	case p.Status.Reason == v1alpha1.ReasonBadRevision:
		f.NextStep, f.Command = problem.UsualFix(v1alpha1.ReasonBadRevision), podCommand("logs", n)
	case cause != nil:
		f.Evidence = append(f.Evidence, cause.Message)
		f.NextStep, f.Command = problem.OfHang(cause).Fix+" This command shows its history, and any saved stacks.", podCommand("presence why", n)
	case t.Symptom == v1alpha1.SymptomDead:
		f.NextStep, f.Command = "Check whether the pod has crashed, and whether its node works.", podCommand("describe pod", n)
	case t.Symptom == v1alpha1.SymptomSlow:
		f.NextStep, f.Command = "Find out what keeps the pod busy. Also check its CPU limit, if it has one, and its node.", podCommand("describe pod", n)
	default:
		f.NextStep, f.Command = "Read the pod's log.", podCommand("logs", n)
	}
}

// findCause returns why a pod hangs, or nil if that isn't known.
func findCause(n *node, fo *v1alpha1.Failover) *v1alpha1.HangCause {
	var cause *v1alpha1.HangCause
	if h := cluster.OpenHang(n.presence, n.Pod); h != nil && h.Cause != nil {
		cause = h.Cause
	} else if fo != nil {
		cause = fo.Status.Cause
	}
	if cause == nil || cause.Reason == v1alpha1.CauseUnknown || cluster.NamesCallee(cause) || n.trouble.Symptom == v1alpha1.SymptomDead {
		return nil
	}
	return cause
}

func podCommand(verb string, n *node) string {
	return fmt.Sprintf("kubectl %s %s -n %s", verb, n.Pod, n.Namespace)
}

// describeUnlisted fills in a fault whose culprit only its callers name. direct isn't empty.
func (d faultDescriber) describeUnlisted(f *Fault, n *node, direct []*node) {
	f.IsStale = !slices.ContainsFunc(direct, func(c *node) bool { return cluster.IsPresenceReady(c.presence) })
	for _, c := range direct {
		if since := c.trouble.Since.Time; f.Culprit.Since.IsZero() || !since.IsZero() && since.Before(f.Culprit.Since) {
			f.Culprit.Since = since
		}
	}
	name := n.describe(d.home)
	subject := output.Capitalize(name)
	if n.Dependency != "" {
		subject = "Dependency " + name
	}
	f.Summary = fmt.Sprintf("%s keeps %s waiting%s.", subject, countOf(len(f.Callers), "pod"), forHowLong(f.Culprit.Since, d.now))
	switch {
	case n.Dependency != "":
		f.Evidence = []string{fmt.Sprintf("Rollcall sees %s wait for its answers, but doesn't know its state.", countOf(len(direct), "pod"))}
		f.NextStep = "Check " + name + ", and the network to it."
		f.Actions = d.describeDependencyActions(direct)
	case apierrors.IsForbidden(n.unread):
		f.Evidence = []string{"Rollcall has traced the waits to it. You may not view namespace " + n.Namespace + ", which has the details."}
		f.NextStep, f.Command = "Ask the owners of namespace "+n.Namespace+" to run this command.", "kubectl presence why -n "+n.Namespace
	case n.unread != nil:
		f.Evidence = []string{"Rollcall has traced the waits to it. The details are missing: " + n.unread.Error()}
		f.NextStep, f.Command = "Look at its namespace.", "kubectl presence why -n "+n.Namespace
	case n.Pod != "" && !slices.ContainsFunc(direct, func(c *node) bool { return !c.trouble.OutOfService }):
		f.Evidence = []string{"The pods that waited for it are out of service now. Without their requests, Rollcall can't tell whether its trouble lasts."}
		f.NextStep, f.Command = "Find out what keeps the pod busy.", podCommand("logs", n)
	default:
		f.Evidence = []string{"Its Presence doesn't list it as troubled. It may have just failed, or just recovered."}
		f.NextStep = "Run this command again in a few seconds."
	}
}

// describeDependencyActions says what Rollcall does about the pods that wait for a dependency.
func (d faultDescriber) describeDependencyActions(waiting []*node) []string {
	for _, n := range waiting {
		if fo := cluster.FailoverOfTrouble(n.presence, n.trouble, d.Failovers); fo != nil && cluster.FailoverState(fo) != v1alpha1.ReasonAdvised {
			return []string{"It can't act on the dependency, only on the pods that wait.", describeFailover(fo, d.now)}
		}
	}
	if c := meta.FindStatusCondition(waiting[0].presence.Status.Conditions, v1alpha1.ConditionFrozen); c != nil && c.Reason == v1alpha1.ReasonSharedPeer {
		return []string{"It moves no clients, because the other pods use the same dependency."}
	}
	return []string{"It can't act on the dependency, and no Failover moves clients now."}
}

// describeActions says what Rollcall does about a troubled pod, or why it does nothing. fo is its Failover, or nil.
func (d faultDescriber) describeActions(n *node, fo *v1alpha1.Failover) (sentences []string) {
	if n.isOnTrial() {
		sentences = append(sentences, trialSentence)
	} else if n.trouble.OutOfService {
		sentences = append(sentences, "The pod is out of service, so it gets no new clients.")
	}
	if err := d.UnreadFailovers[n.Namespace]; err != nil {
		return append(sentences, "Its Failovers are unknown: "+err.Error())
	}
	if clients := cluster.DescribeClients(n.trouble.Clients, d.now); clients != "" && fo != nil {
		sentences = append(sentences, clients)
	}
	if fo != nil && cluster.FailoverState(fo) != v1alpha1.ReasonAdvised {
		if n.trouble.Clients.Fate == "" || !cluster.IsFailoverInProgress(fo) { // otherwise the account has said it all
			sentences = append(sentences, describeFailover(fo, d.now))
		}
		sentences = append(sentences, describeHandoverProblem(fo)...)
		if impact := cluster.DescribeImpact(fo, d.now); impact != nil && fo.Status.Impact.After != nil {
			sentences = append(sentences, impact...)
		}
	}
	if n.trouble.OutOfService || n.answersAgain() || fo != nil && cluster.FailoverState(fo) == v1alpha1.ReasonMoving {
		return sentences
	}
	if obstacle := explainInaction(n); obstacle != "" {
		return append(sentences, obstacle)
	}
	if len(sentences) == 0 {
		return []string{"The pod is in service, and no Failover moves its clients now."}
	}
	return sentences
}

const trialSentence = "The pod is out of service on trial: Rollcall checks whether clients do better without it."

// isOnTrial reports whether a pod is out of service only because it is slow.
func (n *node) isOnTrial() bool {
	m := findNotAliveMember(n.presence, n.Pod)
	return n.trouble.OutOfService && n.trouble.Symptom == v1alpha1.SymptomSlow && (m == nil || m.State != string(verdict.Overloaded))
}

// describeFailover says how far a Failover has come, or how it has ended.
func describeFailover(fo *v1alpha1.Failover, now time.Time) string {
	if cluster.IsFailoverInProgress(fo) {
		return describeFailoverProgress(fo)
	}
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
	text := fmt.Sprintf("Failover %s ended %s ago as %s.", fo.Name, output.Age(c.LastTransitionTime.Time, now), c.Reason)
	return strings.TrimSpace(text + " " + c.Message)
}

// explainInaction says why a troubled pod keeps its clients, or returns "".
func explainInaction(n *node) string {
	p, s := n.presence, &n.presence.Status
	frozen, diverted := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen), meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionDiverted)
	_, isPaused := p.Annotations[v1alpha1.PausedAnnotation]
	hang := cluster.OpenHang(p, n.Pod)
	switch mode := p.Spec.Servers.Failover.Mode; {
	case hang != nil && hang.Outcome == v1alpha1.ReasonPaused && !isPaused:
		return "Nothing, because Rollcall is paused for this pod or its node, or altogether. This command says how to resume: " + podCommand("presence why", n)
	case isPaused:
		return fmt.Sprintf("Nothing, because the Presence is paused. To resume: kubectl presence resume %s -n %s", p.Name, p.Namespace)
	case mode == v1alpha1.ModeOff:
		return "Nothing, because Presence " + p.Name + " has the mode Off."
	case isObservedOnly(p):
		return "Nothing. " + problem.Usual(v1alpha1.ReasonObserveOnly).Message()
	case problem.Obstacle(s).Exists():
		return problem.Obstacle(s).Message() + cluster.DerivedSettingsNote(p, problem.Obstacle(s).Reason)
	case mode != v1alpha1.ModeAutomatic:
		return "Nothing, because the mode is Advise. To have clients moved, " + cluster.AutomaticModeStep(p.Namespace, p.Name, cluster.DerivedFrom(p))
	case problem.DueRestart(s).Exists():
		return problem.DueRestart(s).Cause
	case frozen != nil && frozen.Status == metav1.ConditionTrue:
		return fmt.Sprintf("Failover is stopped (%s): %s", frozen.Reason, frozen.Message)
	case diverted != nil && diverted.Status == metav1.ConditionFalse:
		return fmt.Sprintf("Rollcall can't take the pod out of service (%s): %s", diverted.Reason, problem.OfCondition(s, diverted).Message())
	}
	return n.trouble.HeldBack
}
