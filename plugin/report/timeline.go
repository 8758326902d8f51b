package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// timeOfDayLayout is the format of times in a recording's output.
const timeOfDayLayout = "15:04:05.000"

// FormatTimeline formats a replayed recording: the faults first, then all events in chronological order, and last
// what today's rules say.
func FormatTimeline(s *replay.Timeline) string {
	var b strings.Builder
	writePeriodAndCaveats(&b, s)
	if s.RulesDiffer() {
		fmt.Fprintln(&b, "Today's rules, those of this plugin, decide differently. The last section says where.")
	}
	writeFaults(&b, s)
	writeTimeline(&b, s)
	writeOpinions(&b, s.TodaysRules)
	return b.String()
}

func writePeriodAndCaveats(b *strings.Builder, s *replay.Timeline) {
	fmt.Fprintf(b, "Recorded from %s to %s UTC.\n", s.StartedAt.UTC().Format(time.DateTime), s.EndedAt.UTC().Format(time.DateTime))
	for _, caveat := range append([]string{s.TruncationNote}, s.Caveats...) {
		if caveat != "" {
			fmt.Fprintln(b, output.Sentence(caveat))
		}
	}
}

func writeOpinions(b *strings.Builder, all []replay.Opinion) {
	if len(all) == 0 {
		return
	}
	labels := map[replay.OpinionKind]string{replay.OnlyRecorded: "only recorded", replay.OnlyToday: "only today", replay.BlockedToday: "today"}
	var rows [][]string
	for _, o := range all {
		rows = append(rows, []string{o.At.UTC().Format(timeOfDayLayout), o.Subject, labels[o.Kind], strings.TrimSuffix(o.Description+": "+o.Reason, ": ")})
	}
	writeHeading(b, "What today's rules say")
	b.WriteString(output.Table(sectionIndent, rows...))
}

func writeTimeline(b *strings.Builder, s *replay.Timeline) {
	if lines := timelineRows(s); len(lines) > 0 {
		writeHeading(b, "What happened")
		b.WriteString(output.Table(sectionIndent, lines...))
	}
}

func writeFaults(b *strings.Builder, s *replay.Timeline) {
	if len(s.Faults) == 0 {
		fmt.Fprintln(b, "No server and no node failed.")
		return
	}
	writeHeading(b, "Failures")
	rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "STATE", "CLIENTS", "ENDED", "FALSE ALARM"}}
	for _, f := range s.Faults {
		ended := "-"
		if !f.EndedAt.IsZero() {
			ended = f.EndedAt.UTC().Format(timeOfDayLayout)
		}
		if f.ByTodaysRules {
			f.State += " (today's rules)"
		}
		rows = append(rows, []string{f.Subject, f.BeganAt.UTC().Format(timeOfDayLayout), formatSeconds(f.DetectionLatency()), f.State, fmt.Sprint(f.AffectedClients), ended, formatFalseAlarm(f.FalseAlarmReason)})
	}
	b.WriteString(output.Table(sectionIndent, rows...))
}

func formatFalseAlarm(reason string) string {
	if reason == "" {
		return "no"
	}
	return "yes: " + reason
}

func formatSeconds(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

// timelineRows returns a row for each significant event. It leaves out minor changes, such as an observer's
// first healthy report.
func timelineRows(s *replay.Timeline) [][]string {
	var rows [][]string
	lastState := map[string]string{} // keyed by the name of a pod, node, observer or Failover
	at := ""
	addRow := func(about, what, why string) {
		rows = append(rows, []string{at, about, strings.TrimSuffix(what+": "+why, ": ")})
	}
	changed := func(name, state string) (from string, ok bool) {
		from = lastState[name]
		lastState[name] = state
		return from, from != state
	}
	for _, m := range s.Entries {
		at = m.At.UTC().Format(timeOfDayLayout)
		for _, r := range m.Reports {
			if from, ok := changed(r.Server+" "+r.Observer, r.Result); ok && (from != "" || r.Result != "ok") {
				addRow(r.Server, r.Observer+" reports "+r.Result, r.Detail)
			}
		}
		for _, n := range m.Nodes {
			if from, ok := changed(n.Name, n.State); ok && !isInitialStateChange(from, n.State) && !n.Deleted {
				addRow(n.Name, "is "+n.State, n.Message)
			}
		}
		for _, v := range m.Servers {
			if from, ok := changed(v.Name, v.State); ok && !isInitialStateChange(from, v.State) && !v.Deleted {
				addRow(v.Name, "is "+v.State, v.Message)
			}
		}
		for _, p := range m.Presences {
			if _, ok := changed("stopped "+p.Name, p.FailoverStoppedMessage); ok && p.FailoverStoppedMessage != "" {
				addRow(p.Name, "failover is stopped", p.FailoverStoppedMessage)
			} else if ok {
				addRow(p.Name, "failover isn't stopped any more", "")
			}
			if _, ok := changed("blocked "+p.Name, p.BlockedMessage); ok && p.BlockedMessage != "" {
				addRow(p.Name, "not done", p.BlockedMessage)
			}
		}
		for _, e := range m.Actions {
			if e.Error != "" {
				addRow(e.Subject, "Rollcall "+e.Description+", which failed", e.Error)
				continue
			}
			addRow(e.Subject, "Rollcall "+e.Description, e.Reason)
		}
		for _, f := range m.Failovers {
			if _, ok := changed("failover "+f.Name, f.State); ok && f.Finished {
				addRow(f.Server, describeFailoverEnd(f), f.Message)
			}
		}
	}
	return rows
}

func describeFailoverEnd(f replay.FailoverProgress) string {
	_, name, _ := strings.Cut(f.Name, "/")
	if f.State == v1alpha1.ReasonUndone {
		return fmt.Sprintf("Failover %s was undone", name)
	}
	return fmt.Sprintf("Failover %s has ended (%s), %d of %d clients moved", name, f.State, f.ArrivedClients, f.ClientsToMove)
}

// isInitialStateChange reports whether a state change is only the normal startup of a pod or node, such as
// from Unknown to Alive.
func isInitialStateChange(from, to string) bool {
	return to == "Unknown" && from == "" || to == "Alive" && (from == "" || from == "Unknown")
}
