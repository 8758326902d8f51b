package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// FormatSessions formats the sessions of a client as a table. If several devices share the client ID and keep
// disconnecting each other, it also lists the addresses of those devices.
func FormatSessions(all *explain.Sessions, now time.Time) string {
	rows := [][]string{{"PRESENCE", "STATE", "SERVER", "SERVER IS", "FOR", "LAST SEEN", "BEATS EVERY"}}
	for _, s := range all.Sessions {
		seen := "-"
		if !s.LastSeen.IsZero() {
			seen = output.Age(s.LastSeen, now) + " ago"
		}
		interval := "-"
		if s.Interval.Duration > 0 {
			interval = s.Interval.Duration.String()
		}
		rows = append(rows, []string{s.Presence, clientState(s), s.Server, output.DashIfEmpty(s.ServerState), output.DashIfEmpty(output.Age(s.Since, now)), seen, interval})
	}
	text := output.Table("", rows...)
	for _, s := range all.Sessions {
		if len(s.SharedBy) > 0 {
			text += fmt.Sprintf("\nSeveral devices use the client ID %q in %s and disconnect each other. They connect from %s. Give each device an ID of its own.\n",
				all.Client, s.Presence, strings.Join(s.SharedBy, " and "))
		}
	}
	return text
}

// clientState returns the state of a client, from its session and the state of its server.
func clientState(s explain.Session) string {
	switch {
	case !s.Online:
		return string(verdict.Offline)
	case verdict.State(s.ServerState).IsFailed():
		return string(verdict.Orphaned)
	default:
		return string(verdict.Online)
	}
}
