package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// clock is the format of times in a recording's output.
const clock = "15:04:05.000"

// storyText returns a story as text: the faults first, and then everything in the order in which it happened.
func storyText(s *replay.Story) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Recorded from %s to %s UTC.\n", s.Began.UTC().Format(time.DateTime), s.Ended.UTC().Format(time.DateTime))
	if s.Missing != "" {
		fmt.Fprintln(&b, sentence(s.Missing))
	}
	writeFaults(&b, s)
	writeTimeline(&b, "What happened", s)
	return b.String()
}

func writeTimeline(b *strings.Builder, title string, s *replay.Story) {
	if lines := timeline(s); len(lines) > 0 {
		heading(b, title)
		b.WriteString(table(indent, lines...))
	}
}

func writeFaults(b *strings.Builder, s *replay.Story) {
	if len(s.Faults) == 0 {
		fmt.Fprintln(b, "No server and no node failed.")
		return
	}
	heading(b, "Failures")
	rows := [][]string{{"NAME", "BEGAN", "FOUND AFTER", "STATE", "CLIENTS", "ENDED", "FALSE ALARM"}}
	for _, f := range s.Faults {
		ended, wrong := "-", "no"
		if !f.Ended.IsZero() {
			ended = f.Ended.UTC().Format(clock)
		}
		if f.FalseAlarm != "" {
			wrong = "yes: " + f.FalseAlarm
		}
		rows = append(rows, []string{f.About, f.Began.UTC().Format(clock), seconds(f.FoundAfter()), f.State, fmt.Sprint(f.Clients), ended, wrong})
	}
	b.WriteString(table(indent, rows...))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

// timeline returns a row for each event that matters to the reader. It leaves out small changes, such as that
// one more observer gets answers.
func timeline(s *replay.Story) [][]string {
	var rows [][]string
	was := map[string]string{} // the state of everything, by name
	at := ""
	say := func(about, what, why string) {
		rows = append(rows, []string{at, about, strings.TrimSuffix(what+": "+why, ": ")})
	}
	changed := func(name, state string) (from string, ok bool) {
		from = was[name]
		was[name] = state
		return from, from != state
	}
	for _, m := range s.Moments {
		at = m.At.UTC().Format(clock)
		for _, r := range m.Reports {
			if from, ok := changed(r.Server+" "+r.Observer, r.Says); ok && (from != "" || r.Says != "ok") {
				say(r.Server, r.Observer+" reports "+r.Says, r.Detail)
			}
		}
		for _, n := range m.Nodes {
			if from, ok := changed(n.Name, n.State); ok && !quiet(from, n.State) && !n.Gone {
				say(n.Name, "is "+n.State, n.Message)
			}
		}
		for _, v := range m.Servers {
			if from, ok := changed(v.Name, v.State); ok && !quiet(from, v.State) && !v.Gone {
				say(v.Name, "is "+v.State, v.Message)
			}
		}
		for _, p := range m.Presences {
			if _, ok := changed("stopped "+p.Name, p.Stopped); ok && p.Stopped != "" {
				say(p.Name, "failover is stopped", p.Stopped)
			} else if ok {
				say(p.Name, "failover isn't stopped any more", "")
			}
			if _, ok := changed("blocked "+p.Name, p.Blocked); ok && p.Blocked != "" {
				say(p.Name, "not done", p.Blocked)
			}
		}
		for _, e := range m.Effects {
			if e.Error != "" {
				say(e.About, "Rollcall "+e.Does+", which failed", e.Error)
				continue
			}
			say(e.About, "Rollcall "+e.Does, e.Why)
		}
		for _, f := range m.Failovers {
			if _, ok := changed("failover "+f.Name, f.State); ok && f.Finished {
				_, name, _ := strings.Cut(f.Name, "/")
				say(f.Server, fmt.Sprintf("Failover %s has ended (%s), %d of %d clients moved", name, f.State, f.Arrived, f.Clients), f.Message)
			}
		}
	}
	return rows
}

// quiet reports whether a state has only changed because the controller didn't know enough before.
func quiet(from, to string) bool {
	return to == "Unknown" && from == "" || to == "Alive" && (from == "" || from == "Unknown")
}
