package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
)

const crowdsTable = "crowds"

// formSize is the body of a large request, in bytes.
const formSize = 48_000

// crowdCases are the cases of `make measure NAME=crowds`.
func crowdCases() []testCase {
	all := []testCase{{
		name: "hang-beside-haproxy", weight: heavy, server: node.with(httpReadiness), clients: []clients{keptAlive(90)}, rivals: []rival{haproxyRival},
		fault: blockedForGood, watch: hangWatch, want: []expectation{rescued(hangLimit), lossless, handsOver},
	}}
	for _, count := range []int{100, 500, 5000} {
		all = append(all, crowdHang(fmt.Sprint("hang-", count), goHTTP.with(httpReadiness), keptAlive(count)))
	}
	for _, count := range []int{100, 5000} {
		forms := goClients("kept-alive POSTs of 48 kB", fmt.Sprint("post -body ", formSize), count).keeping()
		hang := crowdHang(fmt.Sprint("hang-with-bodies-", count), goHTTP.with(httpReadiness), forms)
		hang.watch += time.Duration(count) * 3 * time.Millisecond // the clients and the pods alone keep two cores busy
		all = append(all, hang)
	}
	calls := crowdHang("hang-grpc-2000", goGRPC.with(grpcReadiness), grpcGo(2000))
	calls.want = []expectation{lossless, isServedAgain} // gRPC clients get a GOAWAY instead of a handover
	return withOnlyTheLabel(append(all, calls, crowdRollout(2000)))
}

// addReceiver starts a second pod. The first one keeps all clients.
func addReceiver(ctx context.Context, s *side) error {
	s.spec.server.replicas = 2
	return inOrder(kubectl("scale deployment/web --replicas 2"), kubectl("rollout status deployment/web"), wait(5*time.Second))(ctx, s)
}

func crowdHang(name string, sv server, crowd clients) testCase {
	return testCase{
		name: name, weight: saturating, server: sv.times(1), clients: []clients{crowd.each(4 * time.Second).withFlags("-ramp-up 10s")},
		prelude: addReceiver, fault: stopped, watch: hangWatch + time.Duration(crowd.count)*6*time.Millisecond,
		want: []expectation{lossless, handsOver, isServedAgain},
	}
}

func crowdRollout(count int) testCase {
	crowd := keptAlive(count).each(1500 * time.Millisecond).withFlags(fmt.Sprintf("-ramp-up 10s -backoff 1s -timeout %v", shortWork+patience))
	return testCase{
		name: fmt.Sprint("rollout-", count), weight: saturating, server: goHTTP.ending(afterPreStop).times(1).with(httpReadiness), clients: []clients{crowd},
		fault: rollout, watch: 2 * patience, want: []expectation{harmless, disturbsTwin, drainsPods},
	}
}

var isServedAgain = expectation{"served again", func(o *outcome) error {
	return unless(o.watched.servedAfter != never && o.twin.servedAfter == never, "the clients were served again after %s, in the twin after %s",
		servedText(o.watched.score), servedText(o.twin.score))
}}

var crowdColumns = []string{"failed requests", "broken connections", "served again after", "longest wait"}

func crowdCells(o *outcome) []string {
	return []string{
		cellOfSides(o, func(s sideOutcome) any { return fmt.Sprintf("%d of %d", s.failed, s.requests) }),
		cellOfSides(o, func(s sideOutcome) any { return s.broken }),
		cellOfSides(o, func(s sideOutcome) any { return servedText(s.score) }),
		cellOfSides(o, func(s sideOutcome) any { return seconds(s.longestWait) }),
	}
}

func formatCrowds(selected []testCase, reports []report) string {
	rows := [][]string{slices.Concat([]string{"case", "server", "clients"}, crowdColumns, []string{"machine", "result"})}
	for i, r := range reports {
		c := &selected[i]
		about := []string{c.name, c.server.text, fmt.Sprintf("%d %s, one every %v", c.clients[0].count, c.clients[0].text, c.clients[0].interval())}
		rows = append(rows, slices.Concat(about, r.cellsIn(crowdsTable, len(crowdColumns)), []string{r.Disturbance.String(), r.resultCell()}))
	}
	return "Rollcall has the chart's defaults and the label. The figures are **with the label** / in the twin. A third figure is for " + haproxyRival.text + ". " +
		"That case has three pods. In the others, one pod has all clients, and a second pod takes them over. The clients, both pods and the twin share the machine with Rollcall. " +
		scoreLegend + "\n\n" + results.Table(rows)
}
