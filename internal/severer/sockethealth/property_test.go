package sockethealth

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A server that reads something in time must never count as hung because of unread data. A server that stops
// reading must count as hung as soon as the timeout is over, if two connections wait. Memory use must stay
// limited.
func TestHungDetectionWithRandomUnreadData(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := newFakeServer(1 + r.IntN(40))
		next := uint64(1000)
		s, now := NewTracker(window), time.Unix(1, 0)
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
					c.receiveBytes(uint64(r.IntN(50)))
				}
				if !dead && r.IntN(4) > 0 && c.read < c.received {
					c.readBytes(1 + uint64(r.IntN(100)))
					readAt, read = now, true
				}
				if r.IntN(50) == 0 {
					delete(w.conns, id)
				}
			}
			for r.IntN(3) == 0 {
				next++
				w.conns[next] = &fakeConn{}
			}
			scan := s.StartScan(now)
			w.listSockets(scan.AddSocket)
			f := scan.Finish()
			// Reads from connections that have ended since the last scan can't be seen, so only the others
			// count.
			if f.State == StateInputUnread && (!read || !dead && now.Sub(readAt) < window) {
				t.Fatalf("seed %d: got %+v, though the server read data %v ago", seed, f, now.Sub(readAt))
			}
			if f.State == StateInputUnread && dead && now.Sub(since) < ReadGracePeriod {
				t.Fatalf("seed %d: got %+v %v after the server stopped", seed, f, now.Sub(since))
			}
			if f.State == StateAcceptQueueFull || f.State == StatePortClosed {
				t.Fatalf("seed %d: got %+v for an empty queue", seed, f)
			}
			if len(s.connections) > maxTrackedConns {
				t.Fatalf("seed %d: %d connections are remembered, got %+v, with %d connections", seed, len(s.connections), f, len(w.conns))
			}
		}
	}
}

func TestHungServerIsFoundWithAnyNumberOfConnections(t *testing.T) {
	for _, connections := range []int{2, 100, maxTrackedConns, 10 * maxTrackedConns} {
		s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(connections)
		found := time.Duration(0)
		for n := 0; n < 30 && found == 0; n++ {
			for _, c := range w.conns {
				c.receiveBytes(10)
				if n < 10 {
					c.readBytes(10)
				}
			}
			scan := s.StartScan(now)
			w.listSockets(scan.AddSocket)
			if f := scan.Finish(); f.State == StateInputUnread {
				found = now.Sub(time.Unix(1, 0).Add(9 * scanInterval)) // since the last read
			} else if f.State.IsHung() {
				t.Fatalf("%d connections: %+v", connections, f)
			}
			if len(s.connections) > maxTrackedConns {
				t.Fatalf("%d connections: %d of them are remembered", connections, len(s.connections))
			}
			now = now.Add(scanInterval)
		}
		if limit := window + ReadGracePeriod + 2*scanInterval; found < window+ReadGracePeriod || found > limit {
			t.Errorf("%d connections: found %v after the last read, want from %v to %v", connections, found, window+ReadGracePeriod, limit)
		}
		// After most connections have ended, all others must be remembered again.
		for id := range w.conns {
			if id > 10 {
				delete(w.conns, id)
			}
		}
		for range 12 {
			scan := s.StartScan(now)
			w.listSockets(scan.AddSocket)
			scan.Finish()
			now = now.Add(scanInterval)
		}
		if len(s.connections) != len(w.conns) {
			t.Errorf("%d connections: %d are left, and %d are remembered", connections, len(w.conns), len(s.connections))
		}
	}
}

func BenchmarkScan(b *testing.B) {
	s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(100)
	for b.Loop() {
		scan := s.StartScan(now)
		w.listSockets(scan.AddSocket)
		scan.Finish()
		now = now.Add(scanInterval)
	}
}
