package report

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/plugin/output"
)

// These limits keep the text short during a large incident. JSON and YAML have everything.
const (
	maxCallerRows = 12
	maxFaultRows  = 12
)

// FormatText returns the report as a text for people: the worst fault in full, and a line for each other one.
func (r *Diagnosis) FormatText() string {
	var b strings.Builder
	fmt.Fprintln(&b, output.SingleLine(r.Summary))
	if len(r.Faults) > 1 {
		fmt.Fprintf(&b, "This is the worst of %d faults. The others are listed below.\n", len(r.Faults))
	}
	if r.LastFailover != "" {
		fmt.Fprintln(&b, output.Sentence(r.LastFailover))
	}
	writeSentences(&b, "Warnings", r.Warnings)
	if len(r.Faults) == 0 {
		return b.String()
	}
	worst := &r.Faults[0]
	writeSentences(&b, "Evidence", worst.Evidence)
	writeSentences(&b, "What Rollcall does", worst.Actions)
	r.writeCallers(&b, worst.Callers)
	r.writeOtherFaults(&b)
	heading := "Next step"
	if len(r.Faults) > 1 {
		heading += ", for the worst fault"
	}
	writeSentences(&b, heading, []string{worst.NextStep})
	if worst.Command != "" {
		fmt.Fprintln(&b, sectionIndent+sectionIndent+output.SingleLine(worst.Command))
	}
	return b.String()
}

func writeSentences(b *strings.Builder, heading string, sentences []string) {
	if len(sentences) > 0 {
		writeHeading(b, heading)
	}
	for _, s := range sentences {
		fmt.Fprintln(b, sectionIndent+output.Sentence(s))
	}
}

// writeCallers prints a row for each pod. If there are too many, pods that are alike share a row.
func (r *Diagnosis) writeCallers(b *strings.Builder, callers []Caller) {
	if len(callers) == 0 {
		return
	}
	var groups [][]Caller
	for _, c := range callers {
		i := slices.IndexFunc(groups, func(g []Caller) bool { return r.areAlike(g[0], c) })
		if i < 0 || len(callers) <= maxCallerRows {
			groups = append(groups, []Caller{c})
		} else {
			groups[i] = append(groups[i], c)
		}
	}
	rows, hidden := [][]string{{"TIER", "SERVICE", "POD", "SYMPTOM", "WAITS FOR"}}, len(callers)
	for _, g := range groups[:min(len(groups), maxCallerRows)] {
		c := g[0]
		pods, callee := c.Pod, c.WaitsFor.group(r.Namespace)
		if len(g) > 1 {
			pods += fmt.Sprintf(" and %d more", len(g)-1)
		} else if c.WaitsFor.Pod != "" {
			callee = r.nameOf(c.WaitsFor.Namespace, c.WaitsFor.Pod)
		}
		rows = append(rows, []string{strconv.Itoa(c.Tier), c.group(r.Namespace), pods, c.describeTrouble(), callee})
		hidden -= len(g)
	}
	writeHeading(b, "Pods that only suffer from it")
	b.WriteString(output.Table(sectionIndent, rows...))
	r.writeOmission(b, hidden, "more pod")
}

func (r *Diagnosis) areAlike(a, b Caller) bool {
	return a.Tier == b.Tier && a.group(r.Namespace) == b.group(r.Namespace) && a.describeTrouble() == b.describeTrouble() &&
		a.WaitsFor.group(r.Namespace) == b.WaitsFor.group(r.Namespace)
}

func (s PartyStatus) describeTrouble() string {
	switch {
	case s.Symptom == "":
		return "keeps pods waiting"
	case s.OutOfService:
		return WordsFor(s.Symptom).Singular + ", out of service"
	}
	return WordsFor(s.Symptom).Singular
}

func (r *Diagnosis) writeOtherFaults(b *strings.Builder) {
	others := r.Faults[1:]
	if len(others) == 0 {
		return
	}
	rows := [][]string{{"SERVICE", "POD", "SYMPTOM", "FOR", "PODS THAT SUFFER"}}
	for i := range others[:min(len(others), maxFaultRows)] {
		c := others[i].Culprit
		trouble := c.describeTrouble()
		if others[i].IsStale {
			trouble += " (last known)"
		}
		rows = append(rows, []string{c.group(r.Namespace), cmp.Or(c.Pod, "-"), trouble, output.DashIfEmpty(output.Age(c.Since, r.At)), strconv.Itoa(len(others[i].Callers))})
	}
	writeHeading(b, "Other faults")
	b.WriteString(output.Table(sectionIndent, rows...))
	r.writeOmission(b, len(others)-maxFaultRows, "more fault")
	fmt.Fprintf(b, "%sFor the details of one: kubectl presence why POD -n %s\n", sectionIndent, output.SingleLine(cmp.Or(r.Namespace, "NAMESPACE")))
}

func (r *Diagnosis) writeOmission(b *strings.Builder, count int, noun string) {
	if count > 0 {
		fmt.Fprintf(b, "%sAnd %s. To list all: kubectl presence why %s -o yaml\n", sectionIndent, countOf(count, noun), output.SingleLine(r.namespaceFlag()))
	}
}
