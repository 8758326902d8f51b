package report

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// FormatComparison formats a report on how different Presence settings would have changed a recorded
// incident. The report has a conclusion, a table of figures and a timeline.
func FormatComparison(c *replay.Comparison, settings string) string {
	var b strings.Builder
	s := c.Timeline
	fmt.Fprintln(&b, output.SingleLine(c.Conclusion))
	fmt.Fprintf(&b, "\nNew settings: %s\n", output.SingleLine(settings))
	writePeriodAndCaveats(&b, s)
	fmt.Fprintln(&b)
	rows := [][]string{{""}, {"failures found"}, {"false alarms"}, {"found after (median)"}, {"clients on failed servers"}, {"clients moved"}, {"needlessly, because of false alarms"}}
	addColumn := func(title string, s replay.FaultSummary) {
		for i, cell := range []any{title, s.Faults, s.FalseAlarms, formatMedianDetectionTime(s), s.AffectedClients, s.MovedClients, s.NeedlesslyMovedClients} {
			rows[i] = append(rows[i], fmt.Sprint(cell))
		}
	}
	addColumn("RECORDED", c.AsRecorded)
	if c.WithTodaysRules != nil {
		addColumn("OLD SETTINGS, TODAY'S RULES", *c.WithTodaysRules)
	}
	addColumn("NEW SETTINGS", c.WithNewSettings)
	b.WriteString(output.Table(sectionIndent, rows...))
	if len(c.Faults) > 0 {
		writeHeading(&b, "Failures")
		rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "NEW SETTINGS", "CLIENTS MOVED", "NEW SETTINGS", "FALSE ALARM"}}
		for _, d := range c.Faults {
			rows = append(rows, faultComparisonRow(d))
		}
		b.WriteString(output.Table(sectionIndent, rows...))
	}
	writeTimeline(&b, "What would have happened with the new settings and today's rules", s)
	return b.String()
}

func formatMedianDetectionTime(s replay.FaultSummary) string {
	if s.Faults == s.FalseAlarms {
		return "-"
	}
	return fmt.Sprintf("%.1fs", s.MedianDetectionSeconds)
}

func faultComparisonRow(d replay.FaultPair) []string {
	cells := func(f *replay.Fault) (after, moved string) {
		if f == nil {
			return "not found", "-"
		}
		after = formatSeconds(f.DetectionLatency())
		if f.ByTodaysRules {
			after += " (today's rules)"
		}
		return after, fmt.Sprint(f.MovedClients)
	}
	recordedAfter, recordedMoved := cells(d.AsRecorded)
	changedAfter, changedMoved := cells(d.WithNewSettings)
	if d.IsMissedAnyway {
		changedAfter = "not found with either"
	}
	f := cmp.Or(d.WithNewSettings, d.AsRecorded)
	return []string{d.Subject, f.BeganAt.UTC().Format(timeOfDayLayout), recordedAfter, changedAfter, recordedMoved, changedMoved, formatFalseAlarm(f.FalseAlarmReason)}
}
