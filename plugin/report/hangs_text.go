package report

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/rollcall-dev/rollcall/plugin/output"
)

// HangFormat says how to print a report of hangs.
type HangFormat struct{ IsWide, AllNamespaces bool }

// Text returns one table for each Presence with hangs. scope says where the user has looked.
func (o HangFormat) Text(r *Hangs, scope string) string {
	if r.WatchingPresences+r.OtherPresences == 0 {
		if o.AllNamespaces {
			return "The cluster has no Presence of servers, so Rollcall notices no hangs. To write one, see: kubectl explain presence.spec.servers\n"
		}
		return "There is no Presence of servers in " + output.SingleLine(scope) + ". To look everywhere: kubectl presence hangs -A\n"
	}
	var b strings.Builder
	if len(r.Presences) == 0 {
		fmt.Fprintf(&b, "Rollcall has seen no hang in %s.\n", output.SingleLine(scope))
	}
	for i := range r.Presences {
		p := &r.Presences[i]
		fmt.Fprintf(&b, "%s (%s): %s\n", output.SingleLine(p.Presence), output.SingleLine(p.Mode), p.Summary)
		b.WriteString(output.Table("  ", o.tableRows(p.Hangs, r.At)...))
		notes := p.Notes
		if j := slices.IndexFunc(p.Hangs, hangRow.hasKnownCause); j >= 0 && !o.IsWide {
			notes = append([]string{"The last known cause: " + p.Hangs[j].Cause.Message}, notes...)
		}
		for _, note := range notes {
			fmt.Fprintf(&b, "  %s\n", output.Sentence(note))
		}
		if p.Command != "" {
			fmt.Fprintf(&b, "  To switch to Automatic:\n    %s\n", output.SingleLine(p.Command))
		}
		b.WriteString("\n")
	}
	return b.String() + strings.Join(r.Coverage, "\n") + "\n"
}

func (o HangFormat) tableRows(all []hangRow, now time.Time) [][]string {
	rows := [][]string{{"STARTED", "POD", "DURATION", "WAITING", "CAUSE", "ROLLCALL"}}
	if o.IsWide {
		rows[0] = append(rows[0], "MESSAGE")
	}
	for _, h := range all {
		row := []string{output.Age(h.StartedAt.Time, now) + " ago", h.Server, "unknown", "-", "-", h.Action}
		switch {
		case h.EndedAt != nil:
			row[2] = formatHangDuration(h.EndedAt.Sub(h.StartedAt.Time))
		case h.StillHangs:
			row[2] = "still hangs"
		}
		if h.WaitingClients != nil {
			row[3] = strconv.Itoa(int(*h.WaitingClients))
		}
		message := "-"
		if h.Cause != nil {
			row[4], message = string(h.Cause.Reason), h.Cause.Message
		}
		if o.IsWide {
			row[0] = h.StartedAt.UTC().Format(time.RFC3339)
			row = append(row, message)
		}
		rows = append(rows, row)
	}
	return rows
}

// formatHangDuration formats a duration as kubectl does, but never as zero.
func formatHangDuration(d time.Duration) string {
	return duration.HumanDuration(max(d.Round(time.Second), time.Second))
}
