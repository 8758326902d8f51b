package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
	"github.com/rollcall-dev/rollcall/test/results"
)

const grpcTable = "grpc"

// refusalLimit is how soon the unread calls of a stopped pod must have their answers.
const refusalLimit = 5 * time.Second

const handoverSettings = "failover: {mode: Automatic, handover: HTTP}"

var (
	grpcPython = server{text: "grpcio", script: `exec /usr/bin/python3 "$PROGRAMS/grpc_peer.py" serve`}
	grpcNode   = server{text: "grpc-js", script: `exec node "$PROGRAMS/grpc_peer.js" serve`}

	grpcWithHandover = presenceWith("probe: {grpc: {}}", handoverSettings)
	grpcRebalancing  = presenceWith("probe: {grpc: {}}", handoverSettings, "rebalance: {mode: Automatic}")

	grpcPause    = ofPod("a pause of 8 s", stopFor(8*time.Second))
	grpcDeadlock = ofPod("the handlers of a pod wait for a lock, and calls have a deadline of 5 s", toVictim(plant(service.FaultLocked)))
	grpcScaleUp  = noFault("one pod becomes four, and calls take 1 s", scaleTo(4))
)

// withSlowCalls returns one pod, whose clients often have a call under way.
func withSlowCalls(s server) server { return s.times(1).exporting("WORK_SECONDS=1") }

// grpcClients returns a group for each library. A deadline of zero is none.
func grpcClients(count int, deadline time.Duration) []clients {
	arguments := fmt.Sprintf(` ask "$ADDRESS" "$COUNT" "$EVERY" %g`, deadline.Seconds())
	all := []clients{
		grpcGo(count).withFlags(fmt.Sprint("-timeout ", deadline)),
		{text: "grpcio", count: count, script: `/usr/bin/python3 "$PROGRAMS/grpc_peer.py"` + arguments},
		{text: "grpc-js", count: count, script: `node "$PROGRAMS/grpc_peer.js"` + arguments},
	}
	for i := range all {
		all[i] = all[i].keeping()
	}
	return all
}

// drainCases have clients that keep their connections to a pod that is out of service, or has too many.
var drainCases = []testCase{
	{
		name: "lossless-grpc-pause", weight: heavy, needs: withExtras, server: goGRPC, presence: grpcWithHandover, clients: grpcClients(9, 0),
		fault: grpcPause, extraTime: 8 * time.Second, watch: 3 * time.Second, want: []expectation{lossless, harmless, drains, waitsAtMost(refusalLimit), bites(6 * time.Second)},
	},
	{
		name: "grpc-drained", needs: withExtras, server: goGRPC, presence: grpcWithHandover, clients: grpcClients(12, 5*time.Second),
		fault: grpcDeadlock, watch: 45 * time.Second, want: []expectation{leavesWithin(20 * time.Second), leavesService, drains, victimHasNoClients, fewerFailures},
	},
	{
		name: "grpc-scale-up", weight: scaling, needs: withExtras, server: withSlowCalls(goGRPC), presence: grpcRebalancing, clients: grpcClients(4, 0),
		fault: grpcScaleUp, watch: 150 * time.Second, want: []expectation{lossless, drains, balanced(5)},
	},
	{
		name: "lossless-scale-up", weight: scaling, needs: withExtras, server: node.times(1), presence: presenceWith(handoverSettings, "rebalance: {mode: Automatic}"),
		clients: []clients{keptAlive(12).each(200 * time.Millisecond)},
		fault:   noFault("one pod becomes four", scaleTo(4)), watch: 150 * time.Second, want: []expectation{lossless, drains, balanced(5)},
	},
	{
		name: "errors-drained", needs: withExtras, server: shop, presence: presenceWith("failover: {mode: Automatic, handover: HTTP, onErrors: true}"),
		clients: []clients{netHTTP(30).withFlags("-backoff 1s")},
		fault:   ofPod("a pod answers all work with 500, and clients keep their connections", toVictim(plant("broken"))), watch: 35 * time.Second, want: append([]expectation{drains, victimHasNoClients}, sparesClients...),
	},
	{
		name: "grpc-status", needs: withExtras, server: goGRPC, presence: presenceWith("probe: {grpc: {}}", "failover: {mode: Automatic, handover: HTTP, onErrors: true}"),
		clients: []clients{grpcGo(24).each(500 * time.Millisecond).withFlags("-backoff 500ms")},
		fault:   ofPod("a pod ends each call with `UNAVAILABLE`, and its health check passes", toVictim(plant(service.FaultUnavailable))), watch: 35 * time.Second,
		want: append([]expectation{drains, victimHasNoClients}, sparesClients...),
	},
	{
		name: "lossless-drain", needs: withExtras, server: goGRPC, presence: grpcWithHandover, clients: grpcClients(6, 0),
		fault: ofPod("`kubectl presence drain`", onlyWatched(drainVictim)), watch: 3 * time.Second,
		want: []expectation{lossless, harmless, drains, victimHasNoClients},
	},
}

func drainVictim(ctx context.Context, s *side) error {
	return s.kubectl(ctx, "presence drain %s --wait", s.victims[0].pod.Name)
}

var drains = expectation{"drained", func(o *outcome) error {
	return unless(slices.ContainsFunc(o.failovers, func(f *observedFailover) bool { return f.Status.Severed != nil && f.Status.Severed.Drained > 0 }),
		"no Failover counts a drained connection")
}}

// victimHasNoClients also demands that each client's last request has succeeded.
var victimHasNoClients = expectation{"all clients have moved", func(o *outcome) error {
	want, elsewhere := 0, 0
	for _, g := range o.watched.groups {
		want += g.count
	}
	for server, count := range o.watched.clientsByServer {
		if !o.isVictim(server) {
			elsewhere += count
		}
	}
	return unless(elsewhere == want, "%d of %d clients get their answers from other pods", elsewhere, want)
}}

func waitsAtMost(limit time.Duration) expectation {
	return expectation{"served soon", func(o *outcome) error {
		return unless(o.watched.longestWait <= limit, "a client waited for %s, want at most %s", seconds(o.watched.longestWait), seconds(limit))
	}}
}

var directClientsLoseNothing = expectation{"no failure without a proxy", func(o *outcome) error {
	var errs []error
	for _, g := range o.watched.groups {
		errs = append(errs, unless(g.route != 0 || g.failed == 0, "%s: %d calls failed, the first with %s", g.text, g.failed, g.firstError))
	}
	return errors.Join(errs...)
}}

// grpcComparisonCases are the cases of `make measure NAME=grpc`.
func grpcComparisonCases() (all []testCase) {
	groups := func(count int, deadline time.Duration) []clients {
		direct := grpcClients(count, deadline)
		return append(direct, direct[0].through(throughGRPCIngress, "Traefik"), direct[0].through(throughNginxForGRPC, "nginx"))
	}
	for _, sv := range []server{goGRPC, grpcPython, grpcNode} {
		add := func(name string, c testCase) {
			c.name, c.needs, c.rivals = sv.text+"-"+name, withExtras, []rival{resetRival}
			all = append(all, c)
		}
		add("pause", testCase{server: sv, presence: grpcWithHandover, clients: groups(12, 0), fault: grpcPause, extraTime: 8 * time.Second, watch: 5 * time.Second, want: []expectation{lossless}})
		add("hang", testCase{server: sv, presence: grpcWithHandover, clients: groups(12, 0), fault: ofPod("a hang", stop), watch: pastDeadline, want: []expectation{directClientsLoseNothing}})
		add("deadlock", testCase{server: sv, presence: grpcWithHandover, clients: groups(12, 5*time.Second), fault: grpcDeadlock, watch: pastDeadline, want: []expectation{fewerFailures}})
		add("scale-up", testCase{server: withSlowCalls(sv), presence: grpcRebalancing, clients: groups(4, 0), fault: grpcScaleUp, watch: 90 * time.Second, want: []expectation{lossless, drains}})
	}
	return all
}

// grpcRows returns a row for each group of clients.
func grpcRows(c *testCase, o *outcome) (rows [][]string) {
	for i, g := range o.watched.groups {
		rows = append(rows, []string{c.server.text, c.fault.text, g.text, "**" + failuresAndWait(g.score) + "**", failuresAndWait(o.rivals[0].groups[i].score), failuresAndWait(o.twin.groups[i].score)})
	}
	return rows
}

func formatGRPCComparison(selected []testCase, reports []report) string {
	rows := [][]string{{"server", "fault", "clients", "with handover", "without handover", "nothing", "result"}}
	for i, r := range reports {
		measured := r.Rows[grpcTable]
		if measured == nil {
			measured = [][]string{{selected[i].server.text, selected[i].fault.text, "all", "not measured", "not measured", "not measured"}}
		}
		for _, row := range measured {
			rows = append(rows, append(row, r.verdictText()))
		}
	}
	return "Each cell has the failed calls, and the longest wait from 1.5 s on. Each row has twelve channels, or four in a scale-up. " +
		"A channel starts a call about a second after the last has ended, and only its library repeats one. A signal stops one pod of three. " +
		"Traefik follows an Ingress, and so connects to each pod. nginx has one connection to the Service for each channel. " +
		"A hang and a deadlock are watched for 40 s, and a scale-up for 90 s. Rollcall has its default deadlines.\n\n" + results.Table(rows)
}
