package sockethealth

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// fakeServer has the sockets of a server.
type fakeServer struct {
	conns                   map[uint64]*fakeConn
	queueLength, queueLimit uint32
	closed                  bool
	listenerID              uint64
}

type fakeConn struct {
	received, read uint64
	sinceReceived  time.Duration
	queued         bool // in the accept queue
}

func (c *fakeConn) receiveBytes(n uint64) { c.received, c.sinceReceived = c.received+n, 0 }
func (c *fakeConn) readBytes(n uint64)    { c.read = min(c.read+n, c.received) }

func newFakeServer(connections int) *fakeServer {
	w := &fakeServer{conns: map[uint64]*fakeConn{}, queueLimit: 128}
	for i := range connections {
		w.conns[uint64(i+1)] = &fakeConn{}
	}
	return w
}

func (w *fakeServer) listSockets(visit func(Socket)) {
	if !w.closed {
		visit(Socket{IsListening: true, ID: w.listenerID, LocalAddress: netip.MustParseAddrPort("0.0.0.0:80"), AcceptQueueLength: w.queueLength, AcceptQueueLimit: w.queueLimit})
	}
	for id, c := range w.conns {
		visit(Socket{
			ID: id, BytesReceived: c.received, BytesUnread: uint32(c.received - c.read), TimeSinceLastReceive: c.sinceReceived,
			IsAccepted: !c.queued,
		})
		c.sinceReceived += scanInterval
	}
}

const (
	window       = time.Second
	scanInterval = 500 * time.Millisecond
)

// simulateScans scans a server at regular intervals, and returns all results. change runs before each scan,
// and receives the scan's number.
func simulateScans(w *fakeServer, scans int, change func(n int, w *fakeServer)) []ScanResult {
	s, now := NewTracker(window), time.Unix(1, 0)
	var all []ScanResult
	for n := range scans {
		change(n, w)
		scan := s.StartScan(now)
		w.listSockets(scan.AddSocket)
		all = append(all, scan.Finish())
		now = now.Add(scanInterval)
	}
	return all
}

// firstScanWithState returns the number of the first scan with the given state, or -1.
func firstScanWithState(all []ScanResult, state State) int {
	for n, f := range all {
		if f.State == state {
			return n
		}
	}
	return -1
}

func TestHungServerIsDetectedFromSocketQueues(t *testing.T) {
	const scans, hangsAt = 40, 10
	forEachConn := func(w *fakeServer, do func(*fakeConn)) {
		for _, c := range w.conns {
			do(c)
		}
	}
	arrive, take := func(c *fakeConn) { c.receiveBytes(10) }, func(c *fakeConn) { c.readBytes(1 << 30) }
	serve := func(w *fakeServer) {
		forEachConn(w, arrive)
		forEachConn(w, take)
	}
	for _, tt := range []struct {
		name        string
		connections int
		change      func(n int, w *fakeServer)
		// wantHung is the state that must be found, at the latest in scan wantByScan. If it is empty, the
		// server must never count as hung.
		wantHung   State
		wantByScan int
		wantLast   State
	}{
		{"a server without requests is idle", 5, func(int, *fakeServer) {}, "", 0, StateIdle},
		{"a server that reads all data", 5, func(_ int, w *fakeServer) { forEachConn(w, arrive); forEachConn(w, take) }, "", 0, StateReading},
		{"a server that stops reading", 5, func(n int, w *fakeServer) {
			forEachConn(w, arrive)
			if n < hangsAt {
				forEachConn(w, take)
			}
		}, StateInputUnread, hangsAt + 6, StateInputUnread},
		{"a server that stops reading after its clients have stopped sending", 5, func(n int, w *fakeServer) {
			if n <= hangsAt {
				forEachConn(w, arrive)
			}
			if n < hangsAt {
				forEachConn(w, take)
			}
		}, StateInputUnread, hangsAt + 6, StateInputUnread},
		{"a server that stops reading for a while", 5, func(n int, w *fakeServer) {
			forEachConn(w, arrive)
			if n < hangsAt || n > 25 {
				forEachConn(w, take)
			}
		}, StateInputUnread, hangsAt + 6, StateReading},
		{"a pause of a second and a half", 5, func(n int, w *fakeServer) {
			forEachConn(w, arrive)
			if n%10 > 2 {
				forEachConn(w, take)
			}
		}, "", 0, StateReading},
		{"a server that stops while it has no requests", 5, func(n int, w *fakeServer) {
			if n < hangsAt {
				forEachConn(w, arrive)
				forEachConn(w, take)
			}
		}, "", 0, StateIdle},
		{"a server that reads more and more slowly", 5, func(_ int, w *fakeServer) {
			forEachConn(w, func(c *fakeConn) { c.receiveBytes(1000) })
			w.conns[1].readBytes(1)
		}, "", 0, StateReading},
		{"one connection of many is stuck", 50, func(n int, w *fakeServer) {
			forEachConn(w, arrive)
			forEachConn(w, take)
			if n >= hangsAt {
				w.conns[1].receiveBytes(10)
				w.conns[1].read = uint64(hangsAt * 10)
			}
		}, "", 0, StateReading},
		{"the only connection with new data is stuck", 50, func(n int, w *fakeServer) {
			w.conns[1].receiveBytes(10)
			if n < hangsAt {
				forEachConn(w, take)
			}
		}, "", 0, StateReading},
		{"most connections pipeline, and their answers take long", 10, func(n int, w *fakeServer) {
			for id, c := range w.conns {
				switch {
				case id == 1: // an observer, whose data is read at once
					c.receiveBytes(10)
					c.readBytes(10)
				case n%20 == 0: // a second request waits while the server works on the first
					c.receiveBytes(20)
					c.readBytes(10)
				case n%20 == 19:
					c.readBytes(20)
				}
			}
		}, "", 0, StateReading},
		{"some connections were never read, and there are no new requests", 5, func(n int, w *fakeServer) {
			w.conns[1].receiveBytes(1)
			w.conns[2].receiveBytes(1)
			if n < 5 {
				w.conns[3].receiveBytes(1)
				w.conns[3].readBytes(1)
			}
		}, "", 0, StateReading},
		{"some connections were unread at the first check, and there is one new request", 5, func(n int, w *fakeServer) {
			w.conns[1].received, w.conns[2].received = 9, 9
			if n == 5 {
				w.conns[3].receiveBytes(1)
				w.conns[3].readBytes(1)
			}
		}, "", 0, StateReading},
		{"a server that doesn't read from the first check on", 5, func(_ int, w *fakeServer) { forEachConn(w, arrive) }, "", 0, StateReading},
		{"a queue that is full", 3, func(n int, w *fakeServer) {
			if n < hangsAt {
				serve(w)
				return
			}
			w.queueLength = w.queueLimit + 1
			w.conns[100] = &fakeConn{queued: true}
		}, StateAcceptQueueFull, hangsAt + 2, StateAcceptQueueFull},
		{"full while others are served", 3, func(n int, w *fakeServer) {
			serve(w)
			if n >= hangsAt {
				w.queueLength = w.queueLimit + 1
			}
		}, StateAcceptQueueFull, hangsAt + 2, StateAcceptQueueFull},
		{"full at every look, and accepting", 3, func(n int, w *fakeServer) {
			serve(w)
			w.queueLength = w.queueLimit + 1
			w.conns[uint64(100+n)] = &fakeConn{queued: true}
			if next := w.conns[uint64(99+n)]; next != nil {
				next.queued = false
			}
		}, "", 0, StateReading},
		{"full at every check, and it accepts clients that have left", 3, func(n int, w *fakeServer) {
			serve(w)
			w.queueLength = w.queueLimit + 1
			w.conns[uint64(100+n)] = &fakeConn{queued: true}
			delete(w.conns, uint64(99+n))
		}, "", 0, StateReading},
		{"full, and some waiting clients give up", 3, func(n int, w *fakeServer) {
			serve(w)
			if n >= hangsAt {
				w.queueLength = w.queueLimit + 1
				w.conns[200] = &fakeConn{queued: true}
			}
			if n == hangsAt {
				w.conns[100], w.conns[101] = &fakeConn{queued: true}, &fakeConn{queued: true}
			}
			if n == hangsAt+1 {
				delete(w.conns, 100)
			}
		}, StateAcceptQueueFull, hangsAt + 3, StateAcceptQueueFull},
		{"a queue that is full now and then", 3, func(n int, w *fakeServer) {
			serve(w)
			w.queueLength = (w.queueLimit + 1) * uint32(n%2)
		}, "", 0, StateReading},
		{"as many clients wait as the limit allows, so one more fits", 3, func(_ int, w *fakeServer) {
			serve(w)
			w.queueLength = w.queueLimit
		}, "", 0, StateReading},
		{"an empty queue with the limit 0", 3, func(_ int, w *fakeServer) {
			serve(w)
			w.queueLimit = 0
		}, "", 0, StateReading},
		{"a full queue of a server that has not been seen to read", 3, func(_ int, w *fakeServer) { w.queueLength = w.queueLimit + 1 }, "", 0, StateIdle},
		{"a queue that was full before the process restarted, and is full again", 3, func(n int, w *fakeServer) {
			if w.closed = n == hangsAt; n < hangsAt {
				serve(w)
			} else {
				w.queueLength = w.queueLimit + 1
			}
		}, "", 0, StateIdle},
		{"a restarted process that hasn't read yet", 5, func(n int, w *fakeServer) {
			if w.closed = n == hangsAt; w.closed {
				clear(w.conns)
			}
			if n > hangsAt {
				w.conns[uint64(100+n%5)] = &fakeConn{}
			}
			forEachConn(w, arrive)
			if n < hangsAt {
				forEachConn(w, take)
			}
		}, "", 0, StateReading},
		{"a process that restarted between two checks and hasn't read yet", 5, func(n int, w *fakeServer) {
			if n == hangsAt {
				w.listenerID = 7
				w.conns = map[uint64]*fakeConn{100: {}, 101: {}, 102: {}}
			}
			forEachConn(w, arrive)
			if n < hangsAt {
				forEachConn(w, take)
			}
		}, "", 0, StateReading},
		{"connections with data that wait to be accepted", 3, func(n int, w *fakeServer) {
			if n < hangsAt {
				forEachConn(w, arrive)
				forEachConn(w, take)
				return
			}
			w.queueLength++
			w.conns[uint64(100+n)] = &fakeConn{received: 10, queued: true}
		}, StateInputUnread, hangsAt + 7, StateInputUnread},
		{"a port without a listening process", 0, func(_ int, w *fakeServer) { w.closed = true }, "", 0, StatePortClosed},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := simulateScans(newFakeServer(tt.connections), scans, tt.change)
			for _, state := range []State{StateAcceptQueueFull, StateInputUnread} {
				n := firstScanWithState(all, state)
				switch {
				case state != tt.wantHung && n >= 0:
					t.Errorf("check %d: got %+v", n, all[n])
				case state == tt.wantHung && (n < hangsAt || n > tt.wantByScan):
					t.Errorf("detected %s in check %d, want one from %d to %d", state, n, hangsAt, tt.wantByScan)
				}
			}
			if f := all[scans-1]; f.State != tt.wantLast {
				t.Errorf("in the end, got %+v, want %s", f, tt.wantLast)
			}
		})
	}
}

func TestScanResultDetailHasCountsAndDuration(t *testing.T) {
	all := simulateScans(newFakeServer(3), 12, func(n int, w *fakeServer) {
		for _, c := range w.conns {
			c.receiveBytes(10)
			if n < 2 {
				c.readBytes(10)
			}
		}
	})
	f := all[len(all)-1]
	if want := "300 bytes on 3 of 3 connections are unread, and the server has read nothing for 4.5s"; f.Detail != want || !f.NeedsRecheck {
		t.Errorf("got %+v, want %q", f, want)
	}
	all = simulateScans(newFakeServer(1), 6, func(n int, w *fakeServer) {
		w.conns[1].receiveBytes(1)
		w.conns[1].readBytes(1)
		w.queueLength = 129 * uint32(min(n, 1))
	})
	if f := all[5]; !strings.Contains(f.Detail, "129 connections are in the accept queue (limit 128), and the server has accepted none for 2s") || !f.NeedsRecheck {
		t.Errorf("got %+v", f)
	}
}

// Time during which the severer was paused must not count against the server.
func TestLongPauseBetweenScansDoesNotMakeServerHung(t *testing.T) {
	s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(5)
	runScan := func(pass time.Duration, arrived, taken uint64) ScanResult {
		now = now.Add(pass)
		for _, c := range w.conns {
			c.receiveBytes(arrived)
			c.readBytes(taken)
		}
		scan := s.StartScan(now)
		w.listSockets(scan.AddSocket)
		return scan.Finish()
	}
	runScan(0, 10, 10)
	runScan(scanInterval, 10, 10)
	runScan(scanInterval, 10, 0)
	w.queueLength = w.queueLimit + 1
	if f := runScan(time.Hour, 10, 0); f.State.IsHung() {
		t.Errorf("after an hour: %+v", f)
	}
	if f := runScan(-time.Hour, 10, 0); f.State.IsHung() {
		t.Errorf("after a clock that was put back: %+v", f)
	}
}

// The first scans are far apart, and the server reads. Later scans follow each other quickly, and must find
// that the server has stopped reading. They must ignore unread data of unknown age.
func TestHungServerIsDetectedAfterPauseBetweenScans(t *testing.T) {
	for _, tt := range []struct {
		name   string
		before int // connections with unread data before the pause
		want   State
	}{
		{"all unread connections are new", 0, StateInputUnread},
		{"all unread connections are new except one", 1, StateInputUnread},
		{"all unread connections but one are old", 4, StateReading},
	} {
		s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(5)
		runScan := func(pass time.Duration) ScanResult {
			now = now.Add(pass)
			scan := s.StartScan(now)
			w.listSockets(scan.AddSocket)
			return scan.Finish()
		}
		runScan(0)
		for _, c := range w.conns {
			c.receiveBytes(10)
			c.readBytes(10)
		}
		for id := range tt.before {
			w.conns[uint64(id+1)].receiveBytes(10)
		}
		runScan(30 * time.Second)
		for _, c := range w.conns {
			c.receiveBytes(10)
		}
		f := runScan(30 * time.Second)
		for took := time.Duration(0); took < window+ReadGracePeriod; took += scanInterval {
			if !f.NeedsRecheck || f.State.IsHung() {
				t.Errorf("%s: after %v: %+v", tt.name, took, f)
			}
			f = runScan(scanInterval)
		}
		if f.State != tt.want {
			t.Errorf("%s: %+v, want %s", tt.name, f, tt.want)
		}
	}
}

// Two sockets that listen on the same address share its connections (SO_REUSEPORT). The queues of
// different addresses are separate.
func TestAcceptQueuesOfSameAddressCountAsOne(t *testing.T) {
	v4, v6 := netip.MustParseAddrPort("0.0.0.0:80"), netip.MustParseAddrPort("[::]:80")
	for _, tt := range []struct {
		name    string
		sockets []Socket
		want    State
	}{
		{"one of two queues that share a port is full", []Socket{{LocalAddress: v4, AcceptQueueLength: 9, AcceptQueueLimit: 8}, {LocalAddress: v4, AcceptQueueLimit: 8}}, StateReading},
		{"both are", []Socket{{LocalAddress: v4, AcceptQueueLength: 9, AcceptQueueLimit: 8}, {LocalAddress: v4, AcceptQueueLength: 9, AcceptQueueLimit: 8}}, StateAcceptQueueFull},
		{"the queue of one IP version is full", []Socket{{LocalAddress: v6, AcceptQueueLimit: 8}, {LocalAddress: v4, AcceptQueueLength: 9, AcceptQueueLimit: 8}}, StateAcceptQueueFull},
		{"the queue of the first IP version is full", []Socket{{LocalAddress: v4, AcceptQueueLength: 9, AcceptQueueLimit: 8}, {LocalAddress: v6, AcceptQueueLimit: 8}}, StateAcceptQueueFull},
	} {
		s, now := NewTracker(window), time.Unix(1, 0)
		var f ScanResult
		for n := range uint64(5) {
			scan := s.StartScan(now)
			scan.AddSocket(Socket{ID: 1, BytesReceived: n, IsAccepted: true}) // the server reads from this one
			for _, sock := range tt.sockets {
				sock.IsListening = true
				scan.AddSocket(sock)
			}
			f = scan.Finish()
			now = now.Add(scanInterval)
		}
		if f.State != tt.want {
			t.Errorf("%s: %+v, want %s", tt.name, f, tt.want)
		}
	}
}

func TestIncompleteScanIsIgnored(t *testing.T) {
	s, now, w := NewTracker(window), time.Unix(1, 0), newFakeServer(3)
	for n := range 40 {
		for _, c := range w.conns {
			c.receiveBytes(10)
			c.readBytes(10)
		}
		scan := s.StartScan(now)
		if n%3 == 2 { // the list ended early
			continue
		}
		w.listSockets(scan.AddSocket)
		if f := scan.Finish(); f.State.IsHung() {
			t.Fatalf("check %d: got %+v", n, f)
		}
		now = now.Add(scanInterval)
	}
}

// IsHung reports whether the state means that the server does nothing.
func (w State) IsHung() bool { return w == StateAcceptQueueFull || w == StateInputUnread }
