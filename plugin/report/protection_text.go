package report

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Text returns the report for a terminal. Services whose protection holds now come first. With isWide, each Service
// has its whole line instead of a row.
func (r *Protections) Text(isWide bool) string {
	if len(r.Services) == 0 {
		scope := "Namespace " + r.Namespace
		if r.Namespace == "" {
			scope = "The cluster"
		}
		return asLines(scope+" has no Service.", installationHint)
	}
	var blocks []string
	for _, w := range r.Warnings {
		blocks = append(blocks, asLines("Warning: "+w))
	}
	byCondition, unknown := map[string][]ServiceProtection{}, [][]string{{"SERVICE", "BECAUSE"}}
	var steps []string
	for _, s := range r.Services {
		if s.Protection == nil {
			unknown = append(unknown, []string{s.title(), s.WhyUnknown})
			continue
		}
		byCondition[s.OnlyWith] = append(byCondition[s.OnlyWith], s)
		if s.NextStep != "" && !isWide {
			steps = append(steps, s.NextStep+": "+s.Instructions)
		}
	}
	for _, onlyWith := range slices.Sorted(maps.Keys(byCondition)) {
		if isWide {
			blocks = append(blocks, protectionLines(byCondition[onlyWith]))
		} else {
			blocks = append(blocks, protectionTable(onlyWith, byCondition[onlyWith]))
		}
	}
	if len(unknown) > 1 {
		blocks = append(blocks, asLines("Without a report:")+output.Table("", unknown...))
	}
	slices.Sort(steps)
	if len(steps) > 0 {
		blocks = append(blocks, asLines(slices.Compact(steps)...))
	}
	return strings.Join(append(blocks, asLines(r.hints(isWide)...)), "\n")
}

func protectionLines(services []ServiceProtection) string {
	var b strings.Builder
	for _, s := range services {
		b.WriteString(asLines(s.title() + ": " + s.Message))
	}
	return b.String()
}

func protectionTable(onlyWith string, services []ServiceProtection) string {
	heading := "What holds now:"
	if onlyWith != "" {
		heading = "What would hold with " + onlyWith + ":"
	}
	rows := [][]string{{"SERVICE", "IN A HANG", "IN A ROLLOUT", "NEXT STEP"}}
	for _, s := range services {
		rows = append(rows, []string{s.title(), s.Hang, s.Rollout, output.DashIfEmpty(s.NextStep)})
	}
	return asLines(heading) + output.Table("", rows...)
}

const installationHint = "To test the installation itself, run kubectl presence check without -n."

func (r *Protections) hints(isWide bool) (hints []string) {
	var hasLine, needsLabel, lacksPresence, lacksStatus bool
	for _, s := range r.Services {
		hasLine = hasLine || s.Protection != nil
		needsLabel = needsLabel || s.Protection != nil && strings.Contains(s.OnlyWith, v1alpha1.ModeLabel)
		lacksPresence, lacksStatus = lacksPresence || s.WhyUnknown == whyNoPresence, lacksStatus || s.WhyUnknown == whyNoStatus
	}
	if hasLine && !isWide {
		hints = append(hints, "HTTP means HTTP and gRPC without TLS. -o wide has the causes and the exceptions.")
	}
	if lacksPresence {
		hints = append(hints, "With the Helm value controller.watchServices=true, each Service with a TCP port gets a Presence.")
	}
	if lacksStatus {
		hints = append(hints, "A Service gets its status up to 10 s after a pod is ready.")
	}
	if needsLabel {
		service := "SERVICE"
		if len(r.Services) == 1 {
			service = r.Services[0].Service
		}
		hints = append(hints, "To label a Service:",
			"  kubectl label service "+service+" "+v1alpha1.ModeLabel+"=Automatic --overwrite -n "+cmp.Or(r.Namespace, "NAMESPACE"))
	}
	return append(hints, installationHint)
}

// asLines prints each text as one line, whatever a status contains.
func asLines(texts ...string) string {
	var b strings.Builder
	for _, text := range texts {
		b.WriteString(output.SingleLine(text) + "\n")
	}
	return b.String()
}
