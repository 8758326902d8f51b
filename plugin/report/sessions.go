package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// FormatSessions formats the sessions of a client as a table, and the devices of the user with that name as another.
// If several devices share a client ID and keep disconnecting each other, it also lists their addresses.
func FormatSessions(all *explain.Sessions, now time.Time) string {
	var parts []string
	if len(all.Sessions) > 0 {
		rows := [][]string{sessionColumns()}
		for _, s := range all.Sessions {
			rows = append(rows, sessionRow(s, now))
		}
		parts = append(parts, output.Table("", rows...))
	}
	for _, s := range all.Sessions {
		if s.User != "" && s.User != all.Client { // alice can connect with the ID alice.smith
			parts = append(parts, fmt.Sprintf("The client %q in %s is a device of user %s.\n", all.Client, s.Presence, output.SingleLine(s.User)))
		}
	}
	isOtherClient := func(s explain.Session) bool { return s.Client != all.Client }
	if slices.ContainsFunc(all.Devices, isOtherClient) {
		parts = append(parts, formatUser(all, now))
	}
	for _, s := range slices.Concat(all.Sessions, all.Devices) {
		if len(s.SharedBy) > 0 && (s.Client == "" || isOtherClient(s)) { // the client itself can be in both lists
			parts = append(parts, fmt.Sprintf("Several devices use the client ID %q in %s and disconnect each other. They connect from %s. Give each device an ID of its own.\n",
				cmp.Or(s.Client, all.Client), s.Presence, strings.Join(s.SharedBy, " and ")))
		}
	}
	return strings.Join(parts, "\n")
}

func formatUser(all *explain.Sessions, now time.Time) string {
	rows, online := [][]string{append([]string{"DEVICE"}, sessionColumns()...)}, 0
	for _, s := range all.Devices {
		rows = append(rows, append([]string{output.SingleLine(s.Client)}, sessionRow(s, now)...))
		if s.Online {
			online++
		}
	}
	state := fmt.Sprintf("online with %d devices", online)
	switch online {
	case 0:
		state = "offline"
	case 1:
		state = "online with 1 device"
	}
	return fmt.Sprintf("User %s is %s.\n\n%s", output.SingleLine(all.Client), state, output.Table("", rows...))
}

func sessionColumns() []string {
	return []string{"PRESENCE", "STATE", "SERVER", "SERVER IS", "FOR", "LAST SEEN", "BEATS EVERY"}
}

func sessionRow(s explain.Session, now time.Time) []string {
	seen := "-"
	if !s.LastSeen.IsZero() {
		seen = output.Age(s.LastSeen, now) + " ago"
	}
	interval := "-"
	if s.Interval.Duration > 0 {
		interval = s.Interval.Duration.String()
	}
	return []string{s.Presence, clientState(s), s.Server, output.DashIfEmpty(s.ServerState), output.DashIfEmpty(output.Age(s.Since, now)), seen, interval}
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
