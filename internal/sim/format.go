package sim

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

// MissedLimit is a measured figure that violates its limit in the scenario.
type MissedLimit struct {
	Limit FigureLimit
	// Actual describes the value, for example "it is 3".
	Actual string
	// KnownReason is set if the scenario lists the miss as known.
	KnownReason string
	// Details are the violations or undetected faults that the figure counts.
	Details []string
}

// MissedLimits returns the figures that violate their limits. A figure that wasn't measured satisfies only
// the limit "= 0".
func (r *Result) MissedLimits() []MissedLimit {
	var l []MissedLimit
	for _, b := range r.Scenario.Limits {
		v, ok := r.Figures[b.Figure]
		if ok && b.Holds(v) || !ok && b.Op == "=" && b.Holds(0) {
			continue
		}
		m := MissedLimit{Limit: b, Actual: "it is " + formatNumber(v), KnownReason: r.Scenario.KnownMisses[b.Figure]}
		if !ok {
			m.Actual = "there is no value"
		}
		switch b.Figure {
		case "missed":
			m.Details = r.UndetectedFaults
		case "violations":
			m.Details = r.Violations
		}
		l = append(l, m)
	}
	return l
}

func (m MissedLimit) String() string {
	s := fmt.Sprintf("expected %s, but %s", m.Limit.Text, m.Actual)
	for i, x := range m.Details {
		if i == 3 {
			s += fmt.Sprintf(", and %d more", len(m.Details)-i)
			break
		}
		s += "; " + x
	}
	if m.KnownReason != "" {
		s += " (known: " + m.KnownReason + ")"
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

// WriteFigures prints all figures, and then those that aren't within their limits.
func (r *Result) WriteFigures(out io.Writer) {
	for _, name := range figureNames {
		if v, ok := r.Figures[name]; ok {
			fmt.Fprintf(out, "%-16s %s\n", name, formatNumber(v))
		}
	}
	for _, m := range r.MissedLimits() {
		fmt.Fprintf(out, "MISSED %s\n", m)
	}
}

// formatFigures formats one or more figures for a table.
func (r *Result) formatFigures(names ...string) string {
	var l []string
	for _, name := range names {
		v, ok := r.Figures[name]
		if !ok {
			return "–"
		}
		l = append(l, formatNumber(v))
	}
	return strings.Join(l, " / ")
}

// WriteTable prints the results of Rollcall in each scenario as a Markdown table.
func WriteTable(out io.Writer, names []string, results []*Result) {
	rows := [][]string{{
		"scenario", "server detected after (p50 / p99 / max)", "node detected after (p50 / p99 / max)", "not detected", "wrongly detected",
		"false failovers", "first / last client moved", "peak load", "moved twice", "offline", "final load", "limits",
	}}
	for i, r := range results {
		limits := "met"
		if misses := r.MissedLimits(); len(misses) > 0 {
			var l []string
			for _, m := range misses {
				l = append(l, m.Limit.Figure)
			}
			limits = "MISSED: " + strings.Join(l, ", ")
		}
		rows = append(rows, []string{
			names[i], r.formatFigures("verdict.p50", "verdict.p99", "verdict.max"), r.formatFigures("node.p50", "node.p99", "node.max"),
			r.formatFigures("missed"), formatNumber(r.Figures["false.verdicts"] + r.Figures["false.nodes"]), r.formatFigures("false.failovers"),
			r.formatFigures("first.moved", "all.moved"), r.formatFigures("peak"), r.formatFigures("twice"), r.formatFigures("offline"), r.formatFigures("unevenness"), limits,
		})
	}
	writeRows(out, rows)
}

// WriteBaselineTable prints a Markdown table that compares Rollcall with other detectors.
func WriteBaselineTable(out io.Writer, names []string, results []*Result) {
	rows := [][]string{append([]string{"scenario", rollcallDetector}, BaselineNames...)}
	for i, r := range results {
		if len(r.Baselines) == 0 {
			continue
		}
		detected := r.formatFigures("verdict.p50", "verdict.p99")
		if detected == "–" {
			detected = r.formatFigures("node.p50", "node.p99")
		}
		if n := r.Figures["false.verdicts"] + r.Figures["false.nodes"]; n > 0 {
			detected += fmt.Sprintf("; %s wrong for %.0f s", formatNumber(n), r.Figures["mistaken"])
		}
		row := []string{names[i], detected}
		for _, name := range BaselineNames {
			row = append(row, r.Baselines[name].String())
		}
		rows = append(rows, row)
	}
	writeRows(out, rows)
}

// String returns how long the detector took (p50 and p99 in seconds), and its mistakes.
func (r BaselineResult) String() string {
	var l []string
	switch {
	case r.Faults == 0:
	case r.Detected == 0:
		l = append(l, "never")
	case r.Detected < r.Faults:
		l = append(l, fmt.Sprintf("%.1f / %.1f (%d of %d)", r.P50, r.P99, r.Detected, r.Faults))
	default:
		l = append(l, fmt.Sprintf("%.1f / %.1f", r.P50, r.P99))
	}
	if r.FalsePositives > 0 {
		l = append(l, fmt.Sprintf("%d wrong for %.0f s", r.FalsePositives, r.FalsePositiveSeconds))
	}
	if r.Restarts > 0 {
		l = append(l, fmt.Sprintf("%d killed", r.Restarts))
	}
	if len(l) == 0 {
		return "–"
	}
	return strings.Join(l, "; ")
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

// WriteDemoTable prints a Markdown table that compares the scenarios of the demo with measurements. In these
// scenarios, the value of a limit with "~" is a measured one.
func WriteDemoTable(out io.Writer, names []string, results []*Result) {
	rows := [][]string{{"fault", "figure", "simulated", "measured", "difference"}}
	for i, r := range results {
		fault, ok := strings.CutPrefix(names[i], "demo_")
		if !ok {
			continue
		}
		for _, l := range r.Scenario.Limits {
			if l.Op != "~" {
				continue
			}
			v := r.Figures[l.Figure]
			diff := math.Abs(v - l.Value)
			difference := fmt.Sprintf("%.0f %%", 100*diff/l.Value)
			if diff <= approxAbsTolerance {
				difference = fmt.Sprintf("%.2f s", diff)
			}
			rows = append(rows, []string{fault, l.Figure, fmt.Sprintf("%.2f", v), fmt.Sprintf("%.2f", l.Value), difference})
		}
	}
	if len(rows) > 1 {
		writeRows(out, rows)
	}
}
