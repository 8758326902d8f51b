package services

import "time"

// Scene is a world that was also run on a real cluster.
type Scene struct {
	Name string
	// Story says what happens.
	Story string
	World
}

// The applications of the scenes, with their default backlogs.
var (
	nodeJS        = Application{Kind: EventLoop, Workers: 1, Backlog: 511}
	uvicorn       = Application{Kind: EventLoop, Workers: 1, Backlog: 2048}
	gunicorn      = Application{Kind: SyncWorkers, Workers: 5, Backlog: 2048}
	goApplication = Application{Kind: Goroutines, Workers: 2, Backlog: 4096}
)

// quickRequest is how long a trivial handler computes.
const quickRequest = 500 * time.Microsecond

// Scenes returns all scenes, each with the given seed. Their counts, times and plain Presences are those of the runs on
// the cluster.
func Scenes(seed uint64) []Scene {
	const s = time.Second
	everySecond := func(kind ClientKind, count int) []Clients {
		return []Clients{{Kind: kind, Count: count, Every: s, Compute: quickRequest}}
	}
	sixtyPercent := func(agentDelay time.Duration) World {
		return World{
			Pods: 2, Application: nodeJS, AgentDelay: agentDelay, Clients: []Clients{
				{Kind: KeptAlive, Count: 30, Every: 2 * s, Compute: 40 * time.Millisecond},
				{Kind: Fresh, Count: 30, Every: 2 * s, Compute: 40 * time.Millisecond},
			},
			Fault: Fault{Kind: Block, At: 65 * s, Length: 8 * s}, Duration: 120 * s,
		}
	}
	scenes := []Scene{
		{"long-request", "one request blocks uvicorn for 20 s", World{
			Application: uvicorn, Readiness: httpProbe, Clients: everySecond(KeptAlive, 30),
			Fault: Fault{Kind: LongRequests, Size: 1, At: 12 * s, Length: 20 * s}, Duration: 37 * s,
		}},
		{"burst", "six requests of 10 s reach five gunicorn workers", World{
			Application: gunicorn, Readiness: Probe{IsHTTP: true, Period: 10 * s, Timeout: 3 * s, FailureThreshold: 5}, Clients: everySecond(Fresh, 10),
			Fault: Fault{Kind: LongRequests, Size: 6, At: 12 * s, Length: 10 * s}, Duration: 35 * s,
		}},
		{"draining", "a pod with ten streams says 503 on purpose for 40 s", World{
			Application: nodeJS, Readiness: httpProbe, Clients: []Clients{{Kind: Stream, Count: 10, Every: 2 * s, Compute: quickRequest, StartsOnVictim: true}},
			Fault: Fault{Kind: Draining, At: 13 * s, Length: 40 * s}, Duration: 53 * s,
		}},
		{"deadlock", "a Go server answers only its health check", World{
			Application: goApplication, Readiness: httpProbe, Clients: []Clients{{Kind: KeptAlive, Count: 90, Every: 2 * s, Compute: quickRequest}},
			Fault: Fault{Kind: Deadlock, At: 20 * s, Length: Forever}, Duration: 95 * s,
		}},
		{"sixty-percent", "two Node pods have 60 % load, and one pauses for 8 s", sixtyPercent(0)},
		{"sixty-percent-crowded", "the same, while agents wait 10 ms for a processor", sixtyPercent(10 * time.Millisecond)},
		{"stopped", "a Node pod is stopped, with `sever.after: 4s`", World{
			Application: nodeJS, Readiness: labProbe, Clients: everySecond(KeptAlive, 60),
			Fault: Fault{Kind: Stop, At: 15 * s, Length: Forever}, Duration: 45 * s, SeverAfter: 4 * s,
		}},
		{"pause", "a Node pod pauses for 2 s", World{
			Application: nodeJS, Readiness: labProbe, Clients: everySecond(KeptAlive, 90),
			Fault: Fault{Kind: Block, At: 15 * s, Length: 2 * s}, Duration: 40 * s,
		}},
	}
	for i := range scenes {
		w := &scenes[i].World
		if w.Pods == 0 {
			w.Pods = 3
		}
		w.Seed, w.Nodes, w.ProxyDelay, w.Presence = seed, 3, 100*time.Millisecond, probedPresence
	}
	return scenes
}
