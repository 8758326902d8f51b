package sockethealth

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A server that reads something in time must never count as hung because of unread data. One that
// stops reading must count as hung as soon as the time is over, if two connections wait. The memory
// must stay limited.
func TestHungDetectionWithRandomUnreadData(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(1 + r.IntN(40))
		next := uint64(1000)
		s, now := New(window), time.Unix(1, 0)
		var readAt time.Time // when the server last read
		read := false
		dead := false // the server has stopped reading
		var since time.Time
		for range 200 {
			pace := 100*time.Millisecond + time.Duration(r.Int64N(int64(400*time.Millisecond)))
			now = now.Add(pace)
			if !dead && r.IntN(60) == 0 {
				dead, since = true, now
			} else if dead && r.IntN(20) == 0 {
				dead = false
			}
			for _, id := range slices.Sorted(maps.Keys(w.conns)) { // in a fixed order, so that a seed always gives the same run
				c := w.conns[id]
				if r.IntN(3) == 0 {
					c.arrive(uint64(r.IntN(50)))
				}
				if !dead && r.IntN(4) > 0 && c.read < c.received {
					c.take(1 + uint64(r.IntN(100)))
					readAt, read = now, true
				}
				if r.IntN(50) == 0 {
					delete(w.conns, id)
				}
			}
			for r.IntN(3) == 0 {
				next++
				w.conns[next] = &conn{}
			}
			l := s.Look(now)
			w.sockets(l.See)
			f := l.Done()
			// Reads from connections that have ended since the last look can't be seen, so only the
			// others count.
			if f.Word == Unread && (!read || !dead && now.Sub(readAt) < window) {
				t.Fatalf("seed %d: got %+v, though the server read data %v ago", seed, f, now.Sub(readAt))
			}
			if f.Word == Unread && dead && now.Sub(since) < ReadWithin {
				t.Fatalf("seed %d: got %+v %v after the server stopped", seed, f, now.Sub(since))
			}
			if f.Word == QueueFull || f.Word == Closed {
				t.Fatalf("seed %d: got %+v for an empty queue", seed, f)
			}
			if len(s.connections) > tracked || f.Connections != len(w.conns) {
				t.Fatalf("seed %d: %d connections are remembered, got %+v, with %d connections", seed, len(s.connections), f, len(w.conns))
			}
		}
	}
}

func TestHungServerIsFoundWithAnyNumberOfConnections(t *testing.T) {
	for _, connections := range []int{2, 100, tracked, 10 * tracked} {
		s, now, w := New(window), time.Unix(1, 0), newWorld(connections)
		found := time.Duration(0)
		for n := 0; n < 30 && found == 0; n++ {
			for _, c := range w.conns {
				c.arrive(10)
				if n < 10 {
					c.take(10)
				}
			}
			l := s.Look(now)
			w.sockets(l.See)
			if f := l.Done(); f.Word == Unread {
				found = now.Sub(time.Unix(1, 0).Add(9 * step)) // since the last read
			} else if f.Word.Hung() || f.Connections != connections {
				t.Fatalf("%d connections: %+v", connections, f)
			}
			if len(s.connections) > tracked {
				t.Fatalf("%d connections: %d of them are remembered", connections, len(s.connections))
			}
			now = now.Add(step)
		}
		if limit := window + ReadWithin + 2*step; found < window+ReadWithin || found > limit {
			t.Errorf("%d connections: found %v after the last read, want from %v to %v", connections, found, window+ReadWithin, limit)
		}
		// After most connections have ended, all others must be remembered again.
		for id := range w.conns {
			if id > 10 {
				delete(w.conns, id)
			}
		}
		for range 12 {
			l := s.Look(now)
			w.sockets(l.See)
			l.Done()
			now = now.Add(step)
		}
		if len(s.connections) != len(w.conns) {
			t.Errorf("%d connections: %d are left, and %d are remembered", connections, len(w.conns), len(s.connections))
		}
	}
}

func BenchmarkLook(b *testing.B) {
	s, now, w := New(window), time.Unix(1, 0), newWorld(100)
	for b.Loop() {
		l := s.Look(now)
		w.sockets(l.See)
		l.Done()
		now = now.Add(step)
	}
}
