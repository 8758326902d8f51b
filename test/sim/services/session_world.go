package services

import (
	"slices"
	"time"
)

// SessionWorld returns a world whose clients have sessions. One in eight is a HotWorld. The others have the Service and
// the fault of a RandomWorld, and Askers, Listeners or both. WithHTTPClients returns its counterpart.
func SessionWorld(seed uint64) World {
	d := dice{newRandom(seed, forWorld, 6)}
	// Socket.IO gives up after 20 to 45 s.
	timeout := oneOf(d, 10*time.Second, 20*time.Second, 30*time.Second, 45*time.Second)
	askers := Clients{Kind: Asker, Concurrency: oneOf(d, 1, 4, 16), Timeout: timeout, HasOwnProtocol: d.IntN(3) == 0}
	if d.IntN(8) == 0 {
		w := HotWorld(seed)
		for i := range w.Clients {
			c := &w.Clients[i]
			c.Kind, c.Concurrency, c.Timeout, c.HasOwnProtocol = Asker, askers.Concurrency, timeout, askers.HasOwnProtocol
		}
		return w
	}
	w := RandomWorld(seed)
	for w.Application.Kind == SyncWorkers { // these keep no connection
		w = RandomWorld(d.Uint64())
	}
	w.Seed = seed
	load := oneOf(d, d.logUniform(0.02, 0.3), 0.3+0.8*d.Float64())
	askers.Every, askers.Varies = d.duration(300*time.Millisecond, 3*time.Second), oneOf(d, true, false)
	askers.Count = int(d.logUniform(10, maxRequestRate) * askers.Every.Seconds())
	askers.Compute = scale(askers.Every, load*float64(w.Pods*w.Application.Workers)/float64(askers.Count))
	askers.Wait = oneOf(d, 0, d.duration(5*time.Millisecond, 500*time.Millisecond))
	listeners := Clients{Kind: Listener, Count: 10 + d.IntN(50), Every: d.duration(time.Second, 10*time.Second), Compute: time.Millisecond, Timeout: timeout}
	w.Clients = oneOf(d, []Clients{askers}, []Clients{askers}, []Clients{askers, listeners}, []Clients{listeners})
	return w
}

// WithHTTPClients returns the world with a Pool for each Asker, and a Watch for each Listener. They have the same
// requests, limits and timeouts, and begin on the same pods.
func (w World) WithHTTPClients() World {
	w.Clients = slices.Clone(w.Clients)
	for i := range w.Clients {
		if c := &w.Clients[i]; c.Kind == Asker {
			c.Kind, c.HasOwnProtocol = Pool, false
		} else if c.Kind == Listener {
			c.Kind = Watch
		}
	}
	return w
}
