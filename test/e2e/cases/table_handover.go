package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
)

// handoverLimit is how soon the unread requests of a stopped pod must have their answers.
const handoverLimit = 3500 * time.Millisecond

const handoverTable = "handover"

var withHandover = presenceWith(handoverSettings)

// handoverCases repeat the cases in which a reset fails requests.
var handoverCases = []testCase{
	{
		// The block begins between two requests. A signal could stop the server in one, which then gets its minute.
		name: "lossless-hang", deadlines: speedy, isQuick: true, needs: withExtras, server: node, presence: withHandover, clients: []clients{keptAlive(90), fresh(10)},
		fault: blockedForGood, watch: hangWatch, want: []expectation{rescued(handoverLimit), lossless, handsOver, leavesService},
	},
	{
		name: "lossless-hang-of-two", needs: withExtras, server: node.times(2), clients: []clients{keptAlive(30), fresh(5)},
		presence: presenceWith("failover: {mode: Automatic, handover: HTTP, handoverToLastPod: true}"),
		fault:    ofPod("the event loop of one pod of two blocks for good, with `handoverToLastPod`", toVictim(plant("deadlock"))), watch: hangWatch,
		want: []expectation{rescued(6 * time.Second), lossless, handsOver, leavesService},
	},
	{
		name: "lossless-long-request", needs: withExtras, server: uvicorn.with(httpReadiness), presence: withHandover, clients: []clients{keptAlive(30), longRequests(1, 20*time.Second)},
		fault: ofPod("one request blocks the event loop for 20 s"), watch: 24 * time.Second, want: []expectation{longRequestsFinish, harmless, handsOver},
	},
	{
		name: "lossless-burst", needs: withExtras, server: syncGunicorn(5).with(usersReadiness), presence: withHandover, clients: []clients{fresh(10), longRequests(6, 10*time.Second)},
		fault: ofPod("six requests of 10 s reach one pod"), watch: 25 * time.Second, want: []expectation{longRequestsFinish, harmless, handsOver},
	},
	{
		// Both peers get a Failover, to give the pod its clients back.
		name: "lossless-busy-peers", needs: withExtras, server: node.exporting("QUERY_MS=150"), presence: onSlowAnswers, clients: []clients{keptAlive(30)},
		fault: ofPod("a pod with busy peers pauses for 8 s", pause(8*time.Second)), watch: 30 * time.Second, spareFailovers: 2,
		want: []expectation{lossless, harmless, handsOver, bites(7 * time.Second), getsClientsBack},
	},
	{
		name: "lossless-process", deadlines: speedy, needs: withExtras, server: nginx(3), presence: withHandover, clients: []clients{keptAlive(45).each(2 * time.Second)},
		fault: ofProcess("one process of three is stopped", stop), watch: 22 * time.Second, want: []expectation{rescued(12 * time.Second), lossless, handsOver, staysInService},
	},
	{
		name: "lossless-beside-websockets", deadlines: speedy, needs: withExtras, server: node, presence: withHandover, clients: []clients{keptAlive(30), webSockets(30)},
		fault: stopped, watch: hangWatch, want: []expectation{rescued(hangLimit), handsOver, leavesService},
	},
	{
		// The case ends before the first import does.
		name: "repeated-import", needs: withExtras, server: uvicorn, presence: withHandover,
		clients: append(longRequests(1, 30*time.Second).oneAfterAnother(5, 250*time.Millisecond), keptAlive(45).withFlags("-timeout 10s")),
		fault:   ofPod("five requests reach one pod, and each blocks an event loop for 30 s"), watch: 26 * time.Second,
		want: []expectation{staysOnOnePod, failsNoMore, handsOver, bites(9 * time.Second)},
	},
	{
		name: "lossless-check", weight: heavy, needs: withExtras, server: node.times(1), presence: noPresence,
		fault: noFault("`kubectl presence check` tries a handover and gRPC", onlyWatched(func(ctx context.Context, s *side) error {
			return s.run(ctx, "kubectl presence check | tee /dev/stderr | grep -A 9 '^ok *handed over' | grep '^ok *gRPC'")
		})),
	},
}

var failsNoMore = expectation{"fails no more", func(o *outcome) error {
	return unless(o.watched.failed <= o.twin.failed, "%d requests failed, in the twin %d", o.watched.failed, o.twin.failed)
}}

// handovers returns how many unread requests the Failovers have handed over, and how many lacked the proof.
func (o *outcome) handovers() (done, unproven int32) {
	for _, f := range o.failovers {
		if d := f.Status.Severed; d != nil {
			done, unproven = done+d.HandedOver, unproven+d.NotHandedOver
		}
	}
	return done, unproven
}

var handsOver = expectation{"handed over", func(o *outcome) error {
	done, _ := o.handovers()
	return unless(done > 0, "no Failover counts a request that was handed over")
}}

// resetRival is Rollcall with the case's Presence, but without handover.
var resetRival = rival{"reset", "Rollcall without handover", func(c *testCase) { c.presence.lacksHandover = true }}

// comparisonCases are the cases of `make measure NAME=handover`.
func comparisonCases() (all []testCase) {
	groups := []clients{keptAlive(12), fresh(3), keptAlive(9).through(throughNginx, "nginx"), keptAlive(9).through(throughHAProxyToService, "HAProxy")}
	for _, sv := range []server{node.named("node"), uvicorn.named("uvicorn"), gthread.named("gunicorn"), jvm(10).named("jvm"), goHTTP.named("go")} {
		for _, length := range []time.Duration{2 * time.Second, 8 * time.Second, 20 * time.Second, 0} {
			c := testCase{
				name: fmt.Sprintf("%s-%v", sv.name, length), needs: withExtras, server: sv.named(""), presence: withHandover, deadlines: speedy, clients: groups, rivals: []rival{resetRival, haproxyRival},
				fault: ofPod(fmt.Sprintf("a pause of %.0f s", length.Seconds()), stopFor(length)), extraTime: length, watch: 3 * time.Second, want: []expectation{lossless},
			}
			if length == 0 {
				c.name, c.fault, c.watch = sv.name+"-hang", ofPod("a hang", stop), hangWatch
			}
			all = append(all, c)
		}
	}
	return all
}

func failuresAndWait(s score) string {
	if s.longestWait == 0 {
		return fmt.Sprintf("%d, no wait", s.failed)
	}
	return fmt.Sprintf("%d, %s", s.failed, seconds(s.longestWait))
}

// comparisonRow returns the row of a case of comparisonCases.
func comparisonRow(c *testCase, o *outcome) []string {
	done, unproven := o.handovers()
	g := o.watched.groups
	return []string{
		c.server.text, c.fault.text, "**" + failuresAndWait(o.watched.score) + "**", failuresAndWait(g[2].score), failuresAndWait(g[3].score),
		failuresAndWait(o.rivals[0].score), failuresAndWait(o.rivals[1].score), failuresAndWait(o.twin.score), fmt.Sprintf("%d of %d", unproven, done+unproven),
	}
}

func formatComparison(selected []testCase, reports []report) string {
	rows := [][]string{{"server", "fault", "with handover", "of these, behind nginx", "of these, behind HAProxy", "without handover", "HAProxy's checks", "nothing", "not proven safe", "result"}}
	for i, r := range reports {
		row := append([]string{selected[i].server.text, selected[i].fault.text}, slices.Repeat([]string{"not measured"}, len(rows[0])-3)...)
		if measured := r.Rows[handoverTable]; measured != nil {
			row = measured[0]
		}
		rows = append(rows, append(row, r.verdictText()))
	}
	return "Each cell has the failed POSTs, and the longest wait from 1.5 s on. A signal stops one pod of three. 33 clients send one POST a second each, and never repeat one. " +
		"Nine are behind nginx, and nine behind HAProxy. *HAProxy's checks* puts all behind this instead: " + haproxyRival.text + ". A hang is watched for 15 s. Rollcall has `sever.after: 4s`.\n\n" + results.Table(rows)
}

// getsClientsBack allows for chance, because a drained client reconnects to any pod.
var getsClientsBack = expectation{"gets clients back", func(o *outcome) error {
	return unless(o.watched.clientsByServer[o.victim] >= 3, "the pods have %v clients, and %s was the victim", o.watched.clientsByServer, o.victim)
}}
