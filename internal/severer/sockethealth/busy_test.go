package sockethealth

import "testing"

// A server with one worker per connection makes new ones wait while all workers are taken.
func TestServerWithAllWorkersInUseIsBusy(t *testing.T) {
	const scans, taken = 30, 10
	queue := func(w *fakeServer, n int) {
		w.conns[100+uint64(n)] = &fakeConn{queued: true}
		w.conns[100+uint64(n)].receiveBytes(100)
		w.queueLength++
	}
	for _, tt := range []struct {
		name          string
		connections   int
		change        func(n int, w *fakeServer)
		wantFirstBusy int // number of the first scan that finds the server busy; -1 for never
		wantLast      State
	}{
		{"one worker, and a client that keeps it busy", 1, func(n int, w *fakeServer) {
			w.conns[1].receiveBytes(10)
			w.conns[1].readBytes(10)
			if n == taken || n == taken+3 {
				queue(w, n)
			}
		}, taken + 1, StateWorkersBusy},
		{"whose queue is full", 1, func(n int, w *fakeServer) {
			w.queueLimit = 1
			w.conns[1].receiveBytes(10)
			w.conns[1].readBytes(10)
			if n == taken || n == taken+1 {
				queue(w, n)
			}
		}, taken + 1, StateWorkersBusy},
		{"one worker that then hangs", 1, func(n int, w *fakeServer) {
			w.conns[1].receiveBytes(10)
			if n < 2*taken {
				w.conns[1].readBytes(10)
			}
			if n == taken || n == taken+3 {
				queue(w, n)
			}
		}, taken + 1, StateReading},
		{"one worker that hangs from the start", 1, func(n int, w *fakeServer) {
			if n < taken {
				w.conns[1].receiveBytes(10)
				w.conns[1].readBytes(10)
			}
			if n == taken+2 || n == taken+3 {
				queue(w, n)
			}
		}, -1, StateInputUnread},
		{"a server that had more connections before, and accepts no new ones", 4, func(n int, w *fakeServer) {
			if n == taken {
				delete(w.conns, 4)
				queue(w, n)
			}
			for id := range uint64(3) {
				w.conns[id+1].receiveBytes(10)
				w.conns[id+1].readBytes(10)
			}
		}, -1, StateReading},
		{"a server with many connections that accepts no new ones", MaxBusyWorkers + 1, func(n int, w *fakeServer) {
			for id := range uint64(MaxBusyWorkers) {
				w.conns[id+1].receiveBytes(10)
				w.conns[id+1].readBytes(10)
			}
			if n == taken {
				queue(w, n)
			}
		}, -1, StateReading},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := simulateScans(newFakeServer(tt.connections), scans, tt.change)
			if n := firstScanWithState(all, StateWorkersBusy); n != tt.wantFirstBusy {
				t.Errorf("detected as busy in check %d, want %d", n, tt.wantFirstBusy)
			}
			if wantLast := all[len(all)-1]; wantLast.State != tt.wantLast {
				t.Errorf("in the end, got %s: %s; want %s", wantLast.State, wantLast.Detail, tt.wantLast)
			}
		})
	}
}
