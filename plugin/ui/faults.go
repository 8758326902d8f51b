package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// The page presents the faults that kubectl presence why finds. It joins those of one Presence.

// maxNamedCulprits is how many pods a headline names.
const maxNamedCulprits = 2

// keyOfParty returns the "namespace/name" of a party's Presence, or the name of a dependency.
func keyOfParty(p report.Party) string { return cmp.Or(p.Dependency, p.Namespace+"/"+p.Presence) }

// issuesOfFaults returns one issue for each Presence or dependency with a culprit. It leaves out the faults that are
// out of date, because the conditions say more about those.
func issuesOfFaults(faults []report.Fault) (issues []presenceIssue) {
	var keys []string
	byKey := map[string][]report.Fault{}
	for _, f := range faults {
		if key := keyOfParty(f.Culprit.Party); !f.IsStale {
			if byKey[key] = append(byKey[key], f); len(byKey[key]) == 1 {
				keys = append(keys, key)
			}
		}
	}
	for _, key := range keys {
		issues = append(issues, issueOfFaults(key, byKey[key]))
	}
	return issues
}

// issueOfFaults takes the actions and the next step from the first fault, which is the worst.
func issueOfFaults(key string, faults []report.Fault) presenceIssue {
	worst := &faults[0]
	c := presenceIssue{Severity: severitySuspect, PresenceName: key, RollcallAction: strings.Join(worst.Actions, " "), NextStep: worst.NextStep}
	if worst.Command != "" {
		c.NextStep = strings.TrimSuffix(c.NextStep, ".") + ": " + worst.Command
	}
	var symptoms []v1alpha1.Symptom
	var callers []report.Caller
	for _, f := range faults {
		callers = append(callers, f.Callers...)
		if culprit := f.Culprit; culprit.Symptom != "" {
			symptoms = append(symptoms, culprit.Symptom)
			c.NotAliveMembers = append(c.NotAliveMembers, v1alpha1.MemberStatus{
				Name: culprit.Pod, State: report.WordsFor(culprit.Symptom).State, Since: metav1.NewMicroTime(culprit.Since), Message: strings.Join(f.Evidence, " "),
			})
		}
	}
	slices.SortStableFunc(callers, func(a, b report.Caller) int { return a.Tier - b.Tier })
	for _, caller := range callers {
		if sufferer := keyOfParty(caller.Party); sufferer != key && !slices.Contains(c.Sufferers, sufferer) {
			c.Sufferers = append(c.Sufferers, sufferer)
		}
	}
	owner := worst.Culprit.Namespace + "/" + cmp.Or(worst.Culprit.Service, worst.Culprit.Presence)
	if len(symptoms) == 0 {
		pod := "A pod"
		if worst.Culprit.Pod != "" {
			pod = "Pod " + worst.Culprit.Pod
		}
		c.Problem, c.Evidence = cmp.Or(worst.Culprit.Dependency, pod+" of "+owner)+" holds up its callers", strings.Join(worst.Evidence, " ")
		return c
	}
	c.Problem = namePods(c.NotAliveMembers) + " of " + owner + " " + predicateOf(symptoms)
	if slices.ContainsFunc(symptoms, func(s v1alpha1.Symptom) bool { return report.WordsFor(s).ServesNobody }) {
		c.Severity = severityFailed
	}
	if len(symptoms) > 1 && c.RollcallAction != "" {
		c.RollcallAction = "For " + worst.Culprit.Pod + ": " + c.RollcallAction
	}
	return c
}

// namePods returns the subject of a headline.
func namePods(pods []v1alpha1.MemberStatus) string {
	switch len(pods) {
	case 1:
		return "Pod " + pods[0].Name
	case maxNamedCulprits:
		return "Pods " + pods[0].Name + " and " + pods[1].Name
	case v1alpha1.MaxTroubledPods:
		return fmt.Sprintf("At least %d pods", len(pods))
	}
	return fmt.Sprintf("%d pods", len(pods))
}

// predicateOf says what is wrong with one or more pods, such as "are slow".
func predicateOf(symptoms []v1alpha1.Symptom) string {
	switch words := report.WordsFor(symptoms[0]); {
	case len(symptoms) == 1:
		return words.Singular
	case slices.Min(symptoms) == slices.Max(symptoms):
		return words.Plural
	}
	return "have trouble"
}
