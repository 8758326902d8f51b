package report

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// FormatComparison formats a report on how different Presence settings would have changed a recorded
// incident. The report has a conclusion, a table of figures and a timeline.
func FormatComparison(c *replay.Comparison, settings string) string {
	var b strings.Builder
	s := c.Timeline
	fmt.Fprintln(&b, output.SingleLine(c.Conclusion))
	fmt.Fprintf(&b, "\nNew settings: %s\nRecorded from %s to %s UTC.\n", output.SingleLine(settings), s.StartedAt.UTC().Format(time.DateTime), s.EndedAt.UTC().Format(time.DateTime))
	for _, caveat := range append([]string{s.TruncationNote}, s.Caveats...) {
		if caveat != "" {
			fmt.Fprintln(&b, output.Sentence(caveat))
		}
	}
	fmt.Fprintln(&b)
	recorded, changed := c.AsRecorded, c.WithNewSettings
	row := func(what string, recorded, changed any) []string {
		return []string{what, fmt.Sprint(recorded), fmt.Sprint(changed)}
	}
	b.WriteString(output.Table(sectionIndent,
		[]string{"", "RECORDED", "NEW SETTINGS"},
		row("failures found", recorded.Faults, changed.Faults),
		row("false alarms", recorded.FalseAlarms, changed.FalseAlarms),
		row("found after (median)", formatMedianDetectionTime(recorded), formatMedianDetectionTime(changed)),
		row("clients on failed servers", recorded.AffectedClients, changed.AffectedClients),
		row("clients moved", recorded.MovedClients, changed.MovedClients),
		row("needlessly, because of false alarms", recorded.NeedlesslyMovedClients, changed.NeedlesslyMovedClients),
	))
	if len(c.Faults) > 0 {
		writeHeading(&b, "Failures")
		rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "NEW SETTINGS", "CLIENTS MOVED", "NEW SETTINGS", "FALSE ALARM"}}
		for _, d := range c.Faults {
			rows = append(rows, faultComparisonRow(d))
		}
		b.WriteString(output.Table(sectionIndent, rows...))
	}
	writeTimeline(&b, "What would have happened", s)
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
		return formatSeconds(f.DetectionLatency()), fmt.Sprint(f.MovedClients)
	}
	recordedAfter, recordedMoved := cells(d.AsRecorded)
	changedAfter, changedMoved := cells(d.WithNewSettings)
	f := cmp.Or(d.WithNewSettings, d.AsRecorded)
	return []string{d.Subject, f.BeganAt.UTC().Format(timeOfDayLayout), recordedAfter, changedAfter, recordedMoved, changedMoved, formatFalseAlarm(f.FalseAlarmReason)}
}
