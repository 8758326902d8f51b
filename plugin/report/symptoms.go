package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// SymptomWords describe a symptom.
type SymptomWords struct {
	symptom v1alpha1.Symptom
	// State is an adjective. Singular and Plural are predicates, such as "is slow".
	State, Singular, Plural string
	// ServesNobody is true if clients can't use such a pod at all.
	ServesNobody bool
}

// symptomsBySeverity has the worst symptom first.
var symptomsBySeverity = []SymptomWords{
	{v1alpha1.SymptomDead, "Dead", "is down", "are down", true},
	{v1alpha1.SymptomHangs, "Hung", "hangs", "hang", true},
	{v1alpha1.SymptomRequestsFail, "Failing", "fails requests", "fail requests", false},
	{v1alpha1.SymptomSlow, "Slow", "is slow", "are slow", false},
}

// severityRank is 0 for the worst symptom. A symptom of a later release comes last.
func severityRank(s v1alpha1.Symptom) int {
	if i := slices.IndexFunc(symptomsBySeverity, func(w SymptomWords) bool { return w.symptom == s }); i >= 0 {
		return i
	}
	return len(symptomsBySeverity)
}

// WordsFor also has words for a symptom of a later release.
func WordsFor(s v1alpha1.Symptom) SymptomWords {
	if i := severityRank(s); i < len(symptomsBySeverity) {
		return symptomsBySeverity[i]
	}
	return SymptomWords{s, "Troubled", "has the symptom " + string(s), "have the symptom " + string(s), false}
}

// describe names a party for a reader in the namespace home, such as "pod cart-0 of Service cart".
func (p Party) describe(home string) string {
	if p.Dependency != "" {
		return p.Dependency
	}
	text := "Service " + p.Service
	if p.Service == "" {
		text = "Presence " + p.Presence
	}
	if p.Pod != "" {
		text = "pod " + p.Pod + " of " + text
	}
	if p.Namespace != home {
		text += " in namespace " + p.Namespace
	}
	return text
}

// group returns the Service of a party for a table, or else its Presence or its dependency.
func (p Party) group(home string) string {
	name := cmp.Or(p.Dependency, p.Service, p.Presence)
	if p.Namespace != "" && p.Namespace != home {
		return p.Namespace + "/" + name
	}
	return name
}

// forHowLong returns a clause such as " (since 12s ago)", or "" if since is zero.
func forHowLong(since, now time.Time) string {
	if since.IsZero() {
		return ""
	}
	return " (since " + output.Age(since, now) + " ago)"
}

// describeEvidence returns the message of a troubled pod. A pod that is out of service gets no requests, so the
// figures about its requests are old.
func describeEvidence(t *v1alpha1.TroubledPod) string {
	if t.Message != "" && t.OutOfService && (t.Symptom == v1alpha1.SymptomSlow || t.Symptom == v1alpha1.SymptomRequestsFail) {
		return "Last measured: " + t.Message
	}
	return t.Message
}
