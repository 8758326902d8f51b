package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

type symptomWords struct {
	symptom v1alpha1.Symptom
	words   string
}

// symptomsBySeverity has the worst symptom first.
var symptomsBySeverity = []symptomWords{
	{v1alpha1.SymptomDead, "is down"},
	{v1alpha1.SymptomHangs, "hangs"},
	{cluster.SymptomOverloaded, "answers late or not at all"},
	{v1alpha1.SymptomRequestsFail, "fails requests"},
	{v1alpha1.SymptomSlow, "is slow"},
	{cluster.SymptomSuspect, "may be failing"},
}

// severityRank is 0 for the worst symptom. A symptom of a later release comes last.
func severityRank(s v1alpha1.Symptom) int {
	if i := slices.IndexFunc(symptomsBySeverity, func(w symptomWords) bool { return w.symptom == s }); i >= 0 {
		return i
	}
	return len(symptomsBySeverity)
}

// describeSymptom returns what a pod does, such as "is slow".
func describeSymptom(s v1alpha1.Symptom) string {
	if i := severityRank(s); i < len(symptomsBySeverity) {
		return symptomsBySeverity[i].words
	}
	return "has the symptom " + string(s)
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
