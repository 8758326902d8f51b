package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// comparisonText returns what new settings would have changed: the answer first, then the figures, and last everything
// that would have happened.
func comparisonText(c *replay.Comparison, settings string) string {
	var b strings.Builder
	s := c.Story
	fmt.Fprintln(&b, plain(c.Answer))
	fmt.Fprintf(&b, "\nNew settings: %s\nRecorded from %s to %s UTC.\n", plain(settings), s.Began.UTC().Format(time.DateTime), s.Ended.UTC().Format(time.DateTime))
	for _, unsure := range append([]string{s.Missing}, s.Unsure...) {
		if unsure != "" {
			fmt.Fprintln(&b, sentence(unsure))
		}
	}
	fmt.Fprintln(&b)
	was, now := c.Recorded, c.Changed
	row := func(what string, was, now any) []string { return []string{what, fmt.Sprint(was), fmt.Sprint(now)} }
	b.WriteString(table(indent,
		[]string{"", "RECORDED", "NEW SETTINGS"},
		row("failures found", was.Faults, now.Faults),
		row("false alarms", was.FalseAlarms, now.FalseAlarms),
		row("found after (median)", median(was), median(now)),
		row("clients on failed servers", was.Clients, now.Clients),
		row("clients moved", was.Moved, now.Moved),
		row("needlessly, because of false alarms", was.Needless, now.Needless),
	))
	if len(c.Faults) > 0 {
		heading(&b, "Failures")
		rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "NEW SETTINGS", "CLIENTS MOVED", "NEW SETTINGS", "FALSE ALARM"}}
		for _, d := range c.Faults {
			rows = append(rows, difference(d))
		}
		b.WriteString(table(indent, rows...))
	}
	writeTimeline(&b, "What would have happened", s)
	return b.String()
}

func median(s replay.Summary) string {
	if s.Faults == s.FalseAlarms {
		return "-"
	}
	return fmt.Sprintf("%.1fs", s.FoundAfterSeconds)
}

func difference(d replay.Difference) []string {
	found := func(f *replay.Fault) (after, moved string) {
		if f == nil {
			return "not found", "-"
		}
		return seconds(f.FoundAfter()), fmt.Sprint(f.Moved)
	}
	wasAfter, wasMoved := found(d.Recorded)
	nowAfter, nowMoved := found(d.Changed)
	f, wrong := d.Changed, "no"
	if f == nil {
		f = d.Recorded
	}
	if f.FalseAlarm != "" {
		wrong = "yes: " + f.FalseAlarm
	}
	return []string{d.About, f.Began.UTC().Format(clock), wasAfter, nowAfter, wasMoved, nowMoved, wrong}
}
