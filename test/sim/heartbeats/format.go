package heartbeats

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

// ViolatedLimit describes a metric whose measured value violates a limit of the scenario.
type ViolatedLimit struct {
	Limit MetricLimit
	// ActualValueText describes the measured value, for example "it is 3".
	ActualValueText string
	// KnownIssueReason is the scenario's explanation if it lists this violation as a known issue, and
	// otherwise empty.
	KnownIssueReason string
	// Details lists the invariant violations or undetected faults that the metric counts.
	Details []string
}

// ViolatedLimits returns the scenario's limits that the measured metrics violate. A metric that wasn't
// measured satisfies only the limit "= 0".
func (r *Result) ViolatedLimits() []ViolatedLimit {
	var l []ViolatedLimit
	for _, b := range r.Scenario.Limits {
		v, ok := r.Metrics[b.MetricName]
		if ok && b.IsSatisfiedBy(v) || !ok && b.Operator == "=" && b.IsSatisfiedBy(0) {
			continue
		}
		m := ViolatedLimit{Limit: b, ActualValueText: "it is " + formatNumber(v), KnownIssueReason: r.Scenario.KnownIssuesByMetric[b.MetricName]}
		if !ok {
			m.ActualValueText = "there is no value"
		}
		switch b.MetricName {
		case "missed":
			m.Details = r.UndetectedFaults
		case "violations":
			m.Details = r.InvariantViolations
		}
		l = append(l, m)
	}
	return l
}

func (m ViolatedLimit) String() string {
	s := fmt.Sprintf("expected %s, but %s", m.Limit.SourceText, m.ActualValueText)
	for i, x := range m.Details {
		if i == 3 {
			s += fmt.Sprintf(", and %d more", len(m.Details)-i)
			break
		}
		s += "; " + x
	}
	if m.KnownIssueReason != "" {
		s += " (known: " + m.KnownIssueReason + ")"
	}
	return s
}

// formatNumber formats whole numbers without decimals, and others with two.
func formatNumber(v float64) string {
	if v == math.Trunc(v) {
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}

// WriteMetrics prints all metrics, followed by the limits that they violate.
func (r *Result) WriteMetrics(out io.Writer) {
	for _, name := range metricNames {
		if v, ok := r.Metrics[name]; ok {
			fmt.Fprintf(out, "%-16s %s\n", name, formatNumber(v))
		}
	}
	for _, m := range r.ViolatedLimits() {
		fmt.Fprintf(out, "MISSED %s\n", m)
	}
}

// formatMetrics formats the values of the named metrics for one table cell.
func (r *Result) formatMetrics(names ...string) string {
	var l []string
	for _, name := range names {
		v, ok := r.Metrics[name]
		if !ok {
			return "–"
		}
		l = append(l, formatNumber(v))
	}
	return strings.Join(l, " / ")
}

// WriteResultsTable prints the results of Rollcall in each scenario as a Markdown table.
func WriteResultsTable(out io.Writer, names []string, results []*Result) {
	rows := [][]string{{
		"scenario", "server detected after (p50 / p99 / max)", "node detected after (p50 / p99 / max)", "not detected", "wrongly detected",
		"false failovers", "first / last client moved", "peak load", "moved twice", "offline", "final load", "limits",
	}}
	for i, r := range results {
		limits := "met"
		if misses := r.ViolatedLimits(); len(misses) > 0 {
			var l []string
			for _, m := range misses {
				l = append(l, m.Limit.MetricName)
			}
			limits = "MISSED: " + strings.Join(l, ", ")
		}
		rows = append(rows, []string{
			names[i], r.formatMetrics("verdict.p50", "verdict.p99", "verdict.max"), r.formatMetrics("node.p50", "node.p99", "node.max"),
			r.formatMetrics("missed"), formatNumber(r.Metrics["false.verdicts"] + r.Metrics["false.nodes"]), r.formatMetrics("false.failovers"),
			r.formatMetrics("first.moved", "all.moved"),
			r.formatMetrics("peak"), r.formatMetrics("twice"), r.formatMetrics("offline"), r.formatMetrics("unevenness"), limits,
		})
	}
	writeRows(out, rows)
}

// writeRows prints a Markdown table. The first row has the headings.
func writeRows(out io.Writer, rows [][]string) {
	widths := make([]int, len(rows[0]))
	for _, r := range rows {
		for i, c := range r {
			widths[i] = max(widths[i], len([]rune(c)))
		}
	}
	for n, r := range rows {
		for i, c := range r {
			fmt.Fprintf(out, "| %s%s ", c, strings.Repeat(" ", widths[i]-len([]rune(c))))
		}
		fmt.Fprintln(out, "|")
		if n == 0 {
			for _, width := range widths {
				fmt.Fprintf(out, "| %s ", strings.Repeat("-", width))
			}
			fmt.Fprintln(out, "|")
		}
	}
}

// WriteDemoComparisonTable prints a Markdown table that compares the simulated demo scenarios with
// measurements of the real demo. The scenarios store each measurement as a limit with the operator "~".
func WriteDemoComparisonTable(out io.Writer, names []string, results []*Result) {
	rows := [][]string{{"fault", "figure", "simulated", "measured", "difference"}}
	for i, r := range results {
		fault, ok := strings.CutPrefix(names[i], "demo_")
		if !ok {
			continue
		}
		for _, l := range r.Scenario.Limits {
			if l.Operator != "~" {
				continue
			}
			v := r.Metrics[l.MetricName]
			diff := math.Abs(v - l.Threshold)
			difference := fmt.Sprintf("%.0f %%", 100*diff/l.Threshold)
			if diff <= approxAbsTolerance {
				difference = fmt.Sprintf("%.2f s", diff)
			}
			rows = append(rows, []string{fault, l.MetricName, fmt.Sprintf("%.2f", v), fmt.Sprintf("%.2f", l.Threshold), difference})
		}
	}
	if len(rows) > 1 {
		writeRows(out, rows)
	}
}
