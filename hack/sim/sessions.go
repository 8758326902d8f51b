package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/test/results"
	"github.com/rollcall-dev/rollcall/test/sim/services"
)

// runSessions runs each world with sessions and with HTTP clients, and compares both with their twins.
func runSessions(o options) error {
	sessions, err := o.compareWorlds()
	if err != nil {
		return fmt.Errorf("with sessions: %w", err)
	}
	o.http = true
	http, err := o.compareWorlds()
	if err != nil {
		return fmt.Errorf("with HTTP clients: %w", err)
	}
	for i, c := range sessions {
		if o.list || o.verbose && c.Verdict() == services.Worse {
			fmt.Printf("%s; %d sessions closed, at most %d of one client, %d answers lost with them, %d messages undelivered\n  with HTTP, %s\n",
				c, c.ClosedSessions, c.MostReconnects, c.LostInReconnects, c.Undelivered, http[i])
		}
	}
	fmt.Printf("%d random worlds, from seed %d on. Each ran with sessions and with equal HTTP clients, and both again as twins without Rollcall. "+
		"A world is worse if its clients wait clearly longer, or if a single request, message or stream fails that finishes in the twin. "+
		"The answers that a session loses in a reconnect don't count, if all its messages reach the application.\n\n%s\n%s\n"+
		"The worst worlds with sessions. `go run ./hack/sim -family sessions -seed N -v` prints the timeline of one, and `-http` that of its counterpart.\n\n%s\n",
		o.worlds, o.seed, sessionVerdictTable(sessions, http), sessionFactTable(sessions, http), worstTable(sessions))
	return nil
}

// sessionGroupsOf returns the rows that count a world with sessions.
func sessionGroupsOf(w services.World) []string {
	fault, clients := "fault: "+string(w.Fault.Kind), "clients: "+string(w.Clients[0].Kind)
	switch {
	case w.Clients[0].StartsOnVictim:
		fault = "fault: none, but a hot pod"
	case w.Fault.Kind == services.NoFault:
		fault = "fault: none"
	case w.Fault.Length == services.Forever:
		fault += ", for ever"
	}
	if last := w.Clients[len(w.Clients)-1].Kind; last != w.Clients[0].Kind {
		clients += " and " + string(last)
	}
	return []string{"all", clients, fault}
}

func sessionVerdictTable(sessions, http []comparison) string {
	groups := map[string][2][]comparison{}
	for i, c := range sessions {
		for _, name := range sessionGroupsOf(c.World) {
			groups[name] = [2][]comparison{append(groups[name][0], c), append(groups[name][1], http[i])}
		}
	}
	rows := [][]string{{"worlds", "count", "sessions better", "sessions worse", "HTTP better", "HTTP worse"}}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		row := []string{name, fmt.Sprint(len(groups[name][0]))}
		for _, all := range groups[name] {
			for _, v := range []services.Verdict{services.Better, services.Worse} {
				row = append(row, share(all, func(c comparison) bool { return c.Verdict() == v }))
			}
		}
		rows = append(rows, row)
	}
	return results.Table(rows)
}

func sessionFactTable(sessions, http []comparison) string {
	rows := [][]string{{"worlds in which", "sessions", "HTTP"}}
	add := func(fact string, is func(comparison) bool) {
		rows = append(rows, []string{fact, share(sessions, is), share(http, is)})
	}
	add("something fails that finishes in the twin", func(c comparison) bool { return c.Harmed > 0 })
	add("the same, apart from the answers that a reconnect loses", func(c comparison) bool { return c.Harmed > c.LostInReconnects })
	add("a reconnect loses answers, and clients wait about as long or longer", func(c comparison) bool {
		return c.LostInReconnects > 0 && c.VerdictOnWaits() != services.Better
	})
	add("there are more errors than in the twin", func(c comparison) bool { return c.With.Errors() > c.Twin.Errors() })
	add("there are fewer errors than in the twin", func(c comparison) bool { return c.With.Errors() < c.Twin.Errors() })
	add("clients wait clearly longer", func(c comparison) bool { return c.VerdictOnWaits() == services.Worse })
	add("clients wait clearly less", func(c comparison) bool { return c.VerdictOnWaits() == services.Better })
	add("Rollcall closes a session", func(c comparison) bool { return c.ClosedSessions > 0 })
	add("it closes more than two of one client", func(c comparison) bool { return c.MostReconnects > 2 })
	addForSessions := func(fact string, is func(comparison) bool) {
		rows = append(rows, []string{fact, share(sessions, is), "not measured"})
	}
	addForSessions("the application reads a message only in the twin", func(c comparison) bool { return c.Undelivered > 0 })
	addForSessions("the same, although the client has written it to a connection", func(c comparison) bool { return c.Undelivered > c.Unsent })
	addForSessions("the application reads a message only with Rollcall", func(c comparison) bool { return c.Saved > 0 })
	return results.Table(rows)
}
