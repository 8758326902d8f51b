package services

import (
	"testing"
	"time"
)

// The worlds of this file were found among thousands of random ones. They are written out, so that a change of
// RandomWorld doesn't lose them. Their times are exact, because their faults must begin at a rare moment.

func TestDeadlinesHoldAtTheEdgeOfAStall(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, w := range map[string]World{
		"a busy worker has answered its last request a moment before it stops": {
			Seed: 3825, Nodes: 4, Pods: 3, Application: Application{Kind: SyncWorkers, Workers: 1, Backlog: 511}, ProxyDelay: 119 * ms, AgentDelay: 19 * ms,
			Clients: []Clients{
				{Kind: Pool, Count: 4, Every: 383 * ms, Concurrency: 4, Compute: 68640744, Wait: 56 * ms, Varies: true, Timeout: 30 * time.Second},
				{Kind: Pool, Count: 7, Every: 443 * ms, Concurrency: 4, Compute: 82380976, Timeout: 30 * time.Second},
			},
			Fault: Fault{Kind: Stop, At: 24521 * ms, Length: 30505 * ms}, Duration: 75026 * ms,
		},
		"a request follows an answer at once, behind an endless request": {
			Seed: 4634, Nodes: 4, Pods: 3, Application: Application{Kind: Goroutines, Workers: 1, Backlog: 511}, Readiness: httpProbe, ProxyDelay: 61 * ms, AgentDelay: 14 * ms,
			Clients: []Clients{
				{Kind: KeptAlive, Count: 24, Every: 789 * ms, Compute: 25578354, Wait: 364 * ms},
				{Kind: Pool, Count: 13, Every: 1054 * ms, Compute: 63081802, Wait: 492 * ms},
			},
			Fault: Fault{Kind: LongRequests, Size: 1, At: 28290 * ms, Length: Forever}, Duration: 148290 * ms,
		},
		"a request follows an answer at once, in a deadlock": {
			Seed: 5620, Nodes: 3, Pods: 3, Application: uvicorn, Readiness: httpProbe, ProxyDelay: 267 * ms, AgentDelay: ms,
			Clients: []Clients{
				{Kind: Pool, Count: 4, Every: 904 * ms, Compute: 300808837, Wait: 8 * ms},
				{Kind: KeptAlive, Count: 20, Every: 559 * ms, Compute: 37201800},
			},
			Fault: Fault{Kind: Deadlock, At: 16713 * ms, Length: 38093 * ms}, Duration: 74806 * ms,
		},
		"a request follows an answer at once, behind a long request": {
			Seed: 8067, Nodes: 3, Pods: 2, Application: Application{Kind: Goroutines, Workers: 1, Backlog: 511}, Readiness: labProbe, ProxyDelay: 334 * ms,
			Clients: []Clients{
				{Kind: Pool, Count: 11, Every: 656 * ms, Concurrency: 4, Compute: 61694611, Wait: 19 * ms, Varies: true},
				{Kind: Pool, Count: 28, Every: 1002 * ms, Concurrency: 4, Compute: 37020797, Wait: 162 * ms},
			},
			Fault: Fault{Kind: LongRequests, Size: 1, At: 25675 * ms, Length: 41869 * ms}, Duration: 87544 * ms,
		},
		"a deadlocked pod still accepts connections": {
			Seed: 5648, Nodes: 4, Pods: 3, Application: gunicorn, Readiness: httpProbe, ProxyDelay: 416 * ms,
			Clients: []Clients{{Kind: KeptAlive, Count: 3, Every: 346 * ms, Compute: 57735714, Wait: 57735713, Varies: true, Timeout: 30 * time.Second}},
			Fault:   Fault{Kind: Deadlock, At: 23798 * ms, Length: Forever}, Duration: 143798 * ms,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w.Presence = probedPresence
			checkInvariants(t, w, compare(t, w))
		})
	}
}

func TestADeadlockedPodStaysOutIfItsClientsTimeOut(t *testing.T) {
	t.Parallel()
	const ms, timeout = time.Millisecond, 10 * time.Second
	for _, w := range []World{
		{
			Seed: 240, Nodes: 3, Pods: 4, Application: Application{Kind: Goroutines, Workers: 2, Backlog: 511}, ProxyDelay: 494 * ms, AgentDelay: 6 * ms,
			Clients: []Clients{
				{Kind: Fresh, Count: 13, Every: 1583 * ms, Concurrency: 4, Compute: 39888125, Wait: 175 * ms, Varies: true, Timeout: timeout},
				{Kind: KeptAlive, Count: 26, Every: 2922 * ms, Compute: 36813993, Wait: 16 * ms, Varies: true, Timeout: timeout},
			},
			Fault: Fault{Kind: Deadlock, At: 29675 * ms, Length: Forever},
		},
		{
			Seed: 4784, Nodes: 3, Pods: 3, Application: Application{Kind: Goroutines, Workers: 4, Backlog: 2048}, ProxyDelay: 107 * ms, AgentDelay: 7 * ms,
			Clients: []Clients{
				{Kind: KeptAlive, Count: 19, Every: 1296 * ms, Compute: 167714349, Timeout: timeout},
				{Kind: Fresh, Count: 4, Every: 507 * ms, Compute: 311649755, Timeout: timeout},
			},
			Fault: Fault{Kind: Deadlock, At: 29768 * ms, Length: Forever},
		},
	} {
		w.Readiness, w.Presence, w.Duration = httpProbe, probedPresence, w.Fault.At+afterHang
		if r := compare(t, w); r.Failovers != 1 || r.With.HangEndedAfter == 0 || r.With.HangEndedAfter > 45*time.Second {
			t.Errorf("seed %d:\n%s", w.Seed, r)
		}
	}
}
