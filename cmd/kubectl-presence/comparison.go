package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// formatComparison describes what new settings would have changed: the conclusion first, then the figures,
// then the timeline.
func formatComparison(c *replay.Comparison, settings string) string {
	var b strings.Builder
	s := c.Story
	fmt.Fprintln(&b, escapeLine(c.Answer))
	fmt.Fprintf(&b, "\nNew settings: %s\nRecorded from %s to %s UTC.\n", escapeLine(settings), s.Began.UTC().Format(time.DateTime), s.Ended.UTC().Format(time.DateTime))
	for _, caveat := range append([]string{s.Missing}, s.Unsure...) {
		if caveat != "" {
			fmt.Fprintln(&b, asSentence(caveat))
		}
	}
	fmt.Fprintln(&b)
	recorded, changed := c.Recorded, c.Changed
	row := func(what string, recorded, changed any) []string {
		return []string{what, fmt.Sprint(recorded), fmt.Sprint(changed)}
	}
	b.WriteString(formatTable(sectionIndent,
		[]string{"", "RECORDED", "NEW SETTINGS"},
		row("failures found", recorded.Faults, changed.Faults),
		row("false alarms", recorded.FalseAlarms, changed.FalseAlarms),
		row("found after (median)", formatMedianDetection(recorded), formatMedianDetection(changed)),
		row("clients on failed servers", recorded.Clients, changed.Clients),
		row("clients moved", recorded.Moved, changed.Moved),
		row("needlessly, because of false alarms", recorded.Needless, changed.Needless),
	))
	if len(c.Faults) > 0 {
		writeHeading(&b, "Failures")
		rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "NEW SETTINGS", "CLIENTS MOVED", "NEW SETTINGS", "FALSE ALARM"}}
		for _, d := range c.Faults {
			rows = append(rows, faultDifferenceRow(d))
		}
		b.WriteString(formatTable(sectionIndent, rows...))
	}
	writeTimeline(&b, "What would have happened", s)
	return b.String()
}

func formatMedianDetection(s replay.Summary) string {
	if s.Faults == s.FalseAlarms {
		return "-"
	}
	return fmt.Sprintf("%.1fs", s.FoundAfterSeconds)
}

func faultDifferenceRow(d replay.Difference) []string {
	cells := func(f *replay.Fault) (after, moved string) {
		if f == nil {
			return "not found", "-"
		}
		return formatSeconds(f.FoundAfter()), fmt.Sprint(f.Moved)
	}
	recordedAfter, recordedMoved := cells(d.Recorded)
	changedAfter, changedMoved := cells(d.Changed)
	f, falseAlarm := d.Changed, "no"
	if f == nil {
		f = d.Recorded
	}
	if f.FalseAlarm != "" {
		falseAlarm = "yes: " + f.FalseAlarm
	}
	return []string{d.About, f.Began.UTC().Format(timeOfDayLayout), recordedAfter, changedAfter, recordedMoved, changedMoved, falseAlarm}
}
