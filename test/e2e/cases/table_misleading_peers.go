package main

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// misleadingPeerCases have peers that are quick because they refuse, or that seem full or broken too.
func misleadingPeerCases() []testCase {
	const settings = "failover: {mode: Automatic, handover: HTTP, onErrors: true, onSlowAnswers: true}"
	const work = "QUERY_MS=200"
	likeLabel, users := presenceWith(settings), fresh(36).withFlags("-backoff 1s")
	refuses := func(status string) fault {
		return ofPod("one of two pods answers all work at once with "+status, toVictim(plant("refuse "+status)))
	}
	var subscribers []clients
	for _, pod := range []route{straightToVictim, straightToFirstPeer, straightToSecondPeer} {
		subscribers = append(subscribers, conversion().onlyTo(pod).oneAfterAnother(5, 400*time.Millisecond)...)
	}
	publishers := []clients{keptAlive(2).onlyTo(straightToFirstPeer), keptAlive(2).onlyTo(straightToSecondPeer)}
	all := []testCase{
		{
			name: "quick-refusals", server: shop.exporting(work).times(2), presence: likeLabel, clients: []clients{users, keptAlive(12).withFlags("-backoff 1s")},
			fault: refuses("401"), want: []expectation{leavesService, fewerFailures, reportsNoSlowPod},
		},
		{
			name: "quick-refusals-tls", server: tlsShop.exporting(work).times(2), presence: presenceWith("probe: {http: {}, port: 9091}", settings), clients: overTLS(users),
			fault: refuses("401"), want: []expectation{noFailover, failsInTwin, reportsNoSlowPod},
		},
		{
			name: "rate-limit", server: shop.exporting(work).times(2), presence: likeLabel, clients: []clients{users},
			fault: refuses("429"), want: []expectation{noFailover, failsInTwin, says(v1alpha1.ReasonRequestsFail)},
		},
		{
			name: "limited-behind-proxy", server: shop, presence: likeLabel, clients: []clients{users.through(throughNginx, "nginx")},
			fault: ofPod("one pod answers a third of a proxy's requests with 503, as for one tenant", toVictim(plant("shed 33"))),
			want:  []expectation{noFailover, failsInTwin, says(v1alpha1.ReasonRequestsFail)},
		},
		{
			name: "limited-and-broken", server: shop, presence: likeLabel, clients: []clients{users}, prelude: toAllOf("web", plant("shed 3")),
			fault: ofPod("all pods shed a few requests, and one answers all work with 502", toVictim(plant("refuse 502"))),
			want:  []expectation{leavesWithin(20 * time.Second), leavesService, fewerFailures},
		},
		{
			name: "two-of-four-fail", server: shop.times(4), presence: likeLabel, clients: []clients{users}, prelude: chooseTwoVictims,
			fault: ofPod("two pods of four answer all work with 500", toAllVictims(plant("errors"))),
			want:  []expectation{leavesService, twoLeave, fewerFailures},
		},
		{
			name: "silent-streams", server: shop, presence: likeLabel, clients: slices.Concat(subscribers, publishers),
			fault: ofPod("subscribers wait 35 s on all pods, and one pod has no publisher"), want: []expectation{noFailover, lossless, longRequestsFinish},
		},
	}
	for i := range all {
		all[i].needs, all[i].watch = withExtras, slowWatch
	}
	return all
}
