package sockethealth

import (
	"testing"
	"time"
)

// Only a sample of connections is remembered. If the server reads from a connection outside the
// sample, this must count too.
func TestReadsOnUntrackedConnectionsCount(t *testing.T) {
	for _, tt := range []struct {
		name string
		read bool // from a connection that isn't remembered
		want State
	}{
		{"one connection is read", true, StateReading},
		{"none is", false, StateInputUnread},
	} {
		s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(10*maxTrackedConns)
		var stuck []*fakeConn
		var other *fakeConn
		f := ScanResult{}
		for n := range 12 {
			for id, c := range w.conns {
				switch known := s.connections[id] != (connState{}); {
				case n == 0:
					c.receiveBytes(1)
					c.readBytes(1)
				case n == 3 && known && len(stuck) < 2:
					stuck = append(stuck, c)
				case n == 3 && !known && other == nil:
					other = c
				}
			}
			if n == 1 {
				for _, c := range w.conns {
					c.receiveBytes(1)
					c.readBytes(1)
				}
			}
			for _, c := range stuck {
				c.receiveBytes(1)
			}
			if other != nil && tt.read {
				other.receiveBytes(1)
				other.readBytes(1)
			}
			scan := s.StartScan(now)
			w.listSockets(scan.AddSocket)
			if f = scan.Finish(); f.State.IsHung() && tt.want == StateReading {
				t.Fatalf("%s: check %d: got %+v", tt.name, n, f)
			}
			now = now.Add(scanInterval)
		}
		if len(stuck) != 2 || f.State != tt.want {
			t.Errorf("%s: %d connections are stuck, got %+v, want %s", tt.name, len(stuck), f, tt.want)
		}
	}
}

func TestTrackedConnectionsInAcceptQueueAreLimited(t *testing.T) {
	s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(1)
	w.queueLength = 5 * maxTrackedConns
	for n := range uint64(5 * maxTrackedConns) {
		w.conns[100+n] = &fakeConn{queued: true}
	}
	f := ScanResult{}
	for range 6 {
		w.conns[1].receiveBytes(1)
		w.conns[1].readBytes(1)
		scan := s.StartScan(now)
		w.listSockets(scan.AddSocket)
		if f = scan.Finish(); len(s.queuedConnIDs) > maxTrackedConns {
			t.Fatalf("%d connections are remembered", len(s.queuedConnIDs))
		}
		now = now.Add(scanInterval)
	}
	if f.State != StateAcceptQueueFull || len(s.queuedConnIDs) != maxTrackedConns {
		t.Errorf("got %+v and %d remembered connections", f, len(s.queuedConnIDs))
	}
}
