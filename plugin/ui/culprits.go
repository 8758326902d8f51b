package ui

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// maxNamedCulprits is how many pods a headline names.
const maxNamedCulprits = 2

// symptomText is how the page words and ranks a symptom.
type symptomText struct {
	// state is an adjective. singular and plural are predicates.
	state, singular, plural string
	severity, nextStep      string
}

func textOfSymptom(s v1alpha1.Symptom) symptomText {
	const readLog = "Read the pod's log and its Events."
	switch s {
	case v1alpha1.SymptomDead:
		return symptomText{"Dead", "is dead", "are dead", severityFailed, readLog}
	case v1alpha1.SymptomHangs:
		return symptomText{"Hung", "hangs", "hang", severityFailed, readLog}
	case v1alpha1.SymptomRequestsFail:
		return symptomText{"Failing", "fails requests", "fail requests", severitySuspect, problem.UsualFix(v1alpha1.ReasonRequestsFail)}
	case v1alpha1.SymptomSlow:
		return symptomText{"Slow", "is slow", "are slow", severitySuspect, problem.UsualFix(v1alpha1.ReasonSlowAnswers)}
	}
	return symptomText{"Troubled", "has trouble", "have trouble", severitySuspect, readLog}
}

// predicateOf says what is wrong with one or more pods, such as "are slow".
func predicateOf(pods []v1alpha1.TroubledPod) string {
	switch {
	case len(pods) == 1:
		return textOfSymptom(pods[0].Symptom).singular
	case slices.ContainsFunc(pods, func(t v1alpha1.TroubledPod) bool { return t.Symptom != pods[0].Symptom }):
		return textOfSymptom("").plural
	}
	return textOfSymptom(pods[0].Symptom).plural
}

func isWaiting(t v1alpha1.TroubledPod) bool { return t.WaitsFor != nil }

// culpritsOf returns the troubled pods that wait for no callee.
func culpritsOf(p *v1alpha1.Presence) []v1alpha1.TroubledPod {
	return slices.DeleteFunc(slices.Clone(p.Status.TroubledPods), isWaiting)
}

// describeRemainingClients returns the account of the only culprit, if it is out of service and still has clients. The
// text has no countdown, because screen readers would announce each change.
func describeRemainingClients(p *v1alpha1.Presence) string {
	culprits := culpritsOf(p)
	if len(culprits) != 1 || !culprits[0].OutOfService || culprits[0].Clients.Remaining == 0 {
		return ""
	}
	account := culprits[0].Clients
	account.Until = nil
	return cluster.DescribeClients(account, time.Time{})
}

// withoutWaitingPods returns a Presence whose status doesn't report the pods that wait for a callee, and whether p
// reports any. The advice for their symptoms, such as a restart, would be wrong.
func withoutWaitingPods(p *v1alpha1.Presence) (*v1alpha1.Presence, bool) {
	if !slices.ContainsFunc(p.Status.TroubledPods, isWaiting) {
		return p, false
	}
	waits := func(pod string) bool {
		return slices.ContainsFunc(p.Status.TroubledPods, func(t v1alpha1.TroubledPod) bool { return t.Name == pod && isWaiting(t) })
	}
	rest := p.DeepCopy()
	s := &rest.Status
	s.TroubledPods, s.NotAlive = culpritsOf(p), nil
	s.Hangs = slices.DeleteFunc(s.Hangs, func(h v1alpha1.Hang) bool { return waits(h.Server) })
	isListFull := len(p.Status.TroubledPods) == v1alpha1.MaxTroubledPods // it may then lack suspects that wait too
	for _, m := range p.Status.NotAlive {
		state := verdict.State(m.State)
		if !waits(m.Name) && (state.IsFailed() || state == verdict.Suspect && !isListFull) {
			s.NotAlive = append(s.NotAlive, m)
			continue
		}
		s.Counts.Alive++
		if state == verdict.Overloaded && s.Counts.Overloaded != nil {
			*s.Counts.Overloaded--
		}
	}
	if healthy := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionHealthy); healthy != nil && !isAboutCulprit(healthy.Reason, s.TroubledPods) {
		healthy.Status, healthy.Reason = metav1.ConditionTrue, v1alpha1.ReasonAllAlive
		if len(s.NotAlive) > 0 {
			healthy.Status, healthy.Reason = metav1.ConditionFalse, s.NotAlive[0].State
		}
	}
	return rest, true
}

// isAboutCulprit reports whether a reason of the condition Healthy describes a live pod with the symptom of a culprit.
func isAboutCulprit(reason string, culprits []v1alpha1.TroubledPod) bool {
	if reason == v1alpha1.ReasonBadRevision {
		return len(culprits) > 0
	}
	symptom, ok := map[string]v1alpha1.Symptom{
		v1alpha1.ReasonStuckConnections: v1alpha1.SymptomHangs, v1alpha1.ReasonRequestsFail: v1alpha1.SymptomRequestsFail, v1alpha1.ReasonSlowAnswers: v1alpha1.SymptomSlow,
	}[reason]
	return ok && slices.ContainsFunc(culprits, func(t v1alpha1.TroubledPod) bool { return t.Symptom == symptom })
}

// nameCulprits rewords the issue of a Presence so that it names the culprits. c can be nil, because the conditions
// may report nothing while a culprit is out of service.
func nameCulprits(p *v1alpha1.Presence, c *presenceIssue) *presenceIssue {
	culprits := culpritsOf(p)
	if len(culprits) == 0 {
		return c
	}
	if c == nil || c.Severity == severityFailoverBlocked {
		c = &presenceIssue{Severity: severitySuspect, PresenceName: keyOf(p)}
	}
	if c.Severity != severityFailed && !slices.ContainsFunc(culprits, func(t v1alpha1.TroubledPod) bool { return !t.OutOfService }) {
		c.Evidence, c.RollcallAction = "", "Rollcall keeps the pod out of service, so new clients go to the other pods."
		if len(culprits) > 1 {
			c.RollcallAction = "Rollcall keeps these pods out of service, so new clients go to the other pods."
		}
		c.RollcallAction = strings.TrimSpace(c.RollcallAction + " " + describeRemainingClients(p))
	}
	var members []v1alpha1.MemberStatus
	var names []string
	for _, t := range culprits {
		text := textOfSymptom(t.Symptom)
		m := v1alpha1.MemberStatus{Name: t.Name, State: text.state, Since: t.Since}
		if c.Evidence == "" {
			m.Message = t.Message
		}
		members, names = append(members, m), append(names, t.Name)
		c.NextStep = cmp.Or(c.NextStep, text.nextStep)
		if text.severity == severityFailed {
			c.Severity = severityFailed
		}
	}
	for _, m := range c.NotAliveMembers {
		if !slices.Contains(names, m.Name) {
			members = append(members, m)
		}
	}
	c.NotAliveMembers = members
	switch rest := " of " + serviceTitle(p) + " " + predicateOf(culprits); {
	case len(names) == 1:
		c.Problem = "Pod " + names[0] + rest
	case len(names) <= maxNamedCulprits:
		c.Problem = "Pods " + strings.Join(names, " and ") + rest
	case len(names) == v1alpha1.MaxTroubledPods:
		c.Problem = fmt.Sprintf("At least %d pods%s", len(names), rest)
	default:
		c.Problem = fmt.Sprintf("%d pods%s", len(names), rest)
	}
	return c
}

// presenceIndex has the Presences that the user may read, by "namespace/name".
type presenceIndex map[string]*v1alpha1.Presence

func indexPresences(presences []v1alpha1.Presence) presenceIndex {
	index := make(presenceIndex, len(presences))
	for i := range presences {
		index[keyOf(&presences[i])] = &presences[i]
	}
	return index
}

func keyOf(p *v1alpha1.Presence) string { return p.Namespace + "/" + p.Name }

func keyOfCallee(c v1alpha1.Callee) string { return c.Namespace + "/" + c.Presence }

// lastCallee follows a chain of waits as far as it can be read, and returns its end and its length. If the chain is
// a circle, each start leads to the same end.
func (index presenceIndex) lastCallee(start v1alpha1.Callee) (v1alpha1.Callee, int) {
	var chain []v1alpha1.Callee
	for next := &start; next != nil; next = index.awaitedBy(*next) {
		if i := slices.Index(chain, *next); i >= 0 {
			return slices.MinFunc(chain[i:], func(a, b v1alpha1.Callee) int { return strings.Compare(keyOfCallee(a), keyOfCallee(b)) }), len(chain)
		}
		chain = append(chain, *next)
	}
	return chain[len(chain)-1], len(chain)
}

// awaitedBy returns the pod that a callee waits for, or nil. A callee without a name is taken to be the first troubled
// pod of its Presence, which is a culprit if there is one.
func (index presenceIndex) awaitedBy(callee v1alpha1.Callee) *v1alpha1.Callee {
	if p := index[keyOfCallee(callee)]; p != nil {
		for _, t := range p.Status.TroubledPods {
			if callee.Pod == "" || callee.Pod == t.Name {
				return t.WaitsFor
			}
		}
	}
	return nil
}

// addSufferers names each Presence with waiting pods in the issue of their culprit. It adds an issue if the culprit
// has none, for example because the user may not read its Presence.
func addSufferers(issues []presenceIssue, index presenceIndex) []presenceIssue {
	type wait struct {
		sufferer string
		culprit  v1alpha1.Callee
		distance int
	}
	var waits []wait
	for _, key := range slices.Sorted(maps.Keys(index)) {
		for _, t := range index[key].Status.TroubledPods {
			if isWaiting(t) {
				culprit, distance := index.lastCallee(*t.WaitsFor)
				waits = append(waits, wait{key, culprit, distance})
			}
		}
	}
	slices.SortStableFunc(waits, func(a, b wait) int { return cmp.Compare(a.distance, b.distance) })
	for _, w := range waits {
		key := keyOfCallee(w.culprit)
		i := slices.IndexFunc(issues, func(c presenceIssue) bool { return c.PresenceName == key })
		if i < 0 {
			i, issues = len(issues), append(issues, unexplainedWaitIssue(w.culprit, index[key] != nil))
		} else if issues[i].Severity == severityFailoverBlocked {
			issues[i] = unexplainedWaitIssue(w.culprit, true)
		}
		if w.sufferer != key && !slices.Contains(issues[i].Sufferers, w.sufferer) {
			issues[i].Sufferers = append(issues[i].Sufferers, w.sufferer)
		}
	}
	return issues
}

// unexplainedWaitIssue returns the issue for a callee whose Presence names no culprit, or can't be read.
func unexplainedWaitIssue(callee v1alpha1.Callee, isReadable bool) presenceIssue {
	pod := "A pod"
	if callee.Pod != "" {
		pod = "Pod " + callee.Pod
	}
	c := presenceIssue{
		Severity: severitySuspect, PresenceName: keyOfCallee(callee),
		Problem:  fmt.Sprintf("%s of %s/%s holds up its callers", pod, callee.Namespace, cmp.Or(callee.Service, callee.Presence)),
		Evidence: "Its Presence names no cause.", NextStep: "If this lasts, run: kubectl presence why -n " + callee.Namespace,
	}
	if !isReadable {
		c.Evidence = "The page can't read its Presence, so the cause is unknown."
		c.NextStep = "Ask the owners of that namespace to run: kubectl presence why -n " + callee.Namespace
	}
	return c
}
