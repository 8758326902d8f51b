package main

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
)

const sessionsTable = "sessions"

const (
	// sessionHangLimit covers the deadline of 4 s, the time to notice a hang, and a reconnect.
	sessionHangLimit = 10 * time.Second
	sessionLagLimit  = 15 * time.Second
)

var (
	laggingLoop = ofPod("the event loop runs only every 3 s", toVictim(plant("lag 3000")))
	tlsGateway  = tlsShop.with(`readinessProbe: {httpGet: {port: app, scheme: HTTPS}}`).declaring("kubernetes.io/wss")
)

// sessionCases show when WebSockets leave their pod. Those with rivals are in the README.
func sessionCases() []testCase {
	rivals, users := []rival{haproxyRival, livenessRival, fastLivenessRival}, []clients{webSockets(30)}
	leavesHang := []expectation{rescued(sessionHangLimit), onlyVictimsFail, disconnectsOnce, leavesService}
	return withOnlyTheLabel([]testCase{
		{name: "sessions-hang", weight: heavy, server: shop, clients: users, rivals: rivals, fault: blockedForGood, watch: 45 * time.Second, want: leavesHang},
		{
			name: "sessions-lag", weight: heavy, server: shop, clients: users, rivals: rivals, fault: laggingLoop, watch: 45 * time.Second,
			want: []expectation{rescued(sessionLagLimit), onlyVictimsFail, disconnectsOnce},
		},
		{
			// Listeners need about 8 s of the limit, and other cases can hold up the API server for longer than the rest.
			name: "sessions-listeners", weight: heavy, server: shop, clients: []clients{listeningWebSockets(21), events(21)}, prelude: wait(10 * time.Second),
			fault: blockedForGood, watch: hangWatch, want: leavesHang,
		},
		{
			name: "sessions-behind-nginx", server: shop, clients: []clients{webSockets(30).through(throughNginx, "nginx")},
			fault: blockedForGood, watch: hangWatch, want: leavesHang,
		},
		{
			name: "sessions-short-stall", server: shop, clients: []clients{webSockets(30), listeningWebSockets(21)}, prelude: wait(10 * time.Second),
			fault: ofPod("a stall of 3 s", pause(3*time.Second)), watch: hangWatch, want: []expectation{lossless, keepsStreams, bites(2 * time.Second)},
		},
		{
			name: "sessions-long-stall", server: shop, clients: users,
			fault: paused, watch: hangWatch, want: []expectation{onlyVictimsFail, disconnectsOnce, recoversAsSoon, bites(originPause - 2*time.Second)},
		},
		{
			name: "sessions-streamed-post", server: shop, clients: []clients{streamedPOSTs(21), fresh(20)}, prelude: wait(10 * time.Second),
			fault: paused, watch: hangWatch, want: []expectation{keepsStreams, lossless, bites(originPause - 2*time.Second)},
		},
		{
			name: "sessions-tls", server: tlsGateway, clients: overTLS(webSockets(30)),
			fault: blockedForGood, watch: hangWatch, want: leavesHang,
		},
		{
			name: "sessions-older-than-severer", weight: heavy, server: shop, clients: users, prelude: inOrder(onlyWatched(restartSeverers), wait(15*time.Second)),
			fault: blockedForGood, watch: hangWatch, want: leavesHang,
		},
		{
			name: "sessions-drain", server: shop, clients: []clients{webSockets(30), listeningWebSockets(21)},
			fault: ofPod("`kubectl presence drain`", onlyWatched(drainVictim)), watch: 5 * time.Second,
			want: []expectation{victimHasNoClients, onlyVictimsFail, disconnectsOnce},
		},
		{
			name: "sessions-drain-in-failover", server: shop, clients: []clients{listeningWebSockets(21), fresh(20)},
			fault: ofPod("a pod answers all work with 500, and is drained during its Failover", toVictim(plant("errors")), wait(20*time.Second), onlyWatched(drainVictim)),
			watch: 5 * time.Second, want: []expectation{victimHasNoClients, leavesWithin(20 * time.Second)},
		},
	})
}

// formatSessions returns the table of the sessionCases with rivals, or "" unless all sessionCases were selected.
func formatSessions(selected []testCase, reports []report) string {
	if !slices.EqualFunc(selected, sessionCases(), func(a, b testCase) bool { return a.name == b.name }) {
		return ""
	}
	const deadlineColumn = 2
	rows := [][]string{append([]string{"fault", "protected by"}, scoreColumns...)}
	for _, r := range reports {
		for _, cells := range r.Rows[rivalsTable] {
			rows = append(rows, slices.Delete(slices.Clone(cells), deadlineColumn, deadlineColumn+1))
		}
	}
	return "Thirty WebSocket clients of the library `ws` use three Node pods with a readiness probe. Each sends a message a second after its last answer, has no timeout, " +
		"and reconnects after 0.1 s. The pods imitate a gateway. Rollcall has the chart's defaults and the label. Each fault happens in all copies at the same time. " +
		scoreLegend + " " + describeCommits(reports) + "\n\n" + results.Table(rows)
}
