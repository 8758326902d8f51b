package sockethealth

import "testing"

// A server with one worker per connection makes new ones wait while all workers are taken.
func TestServerWithAllWorkersInUseIsBusy(t *testing.T) {
	const looks, taken = 30, 10
	queue := func(w *world, n int) {
		w.conns[100+uint64(n)] = &conn{queued: true}
		w.conns[100+uint64(n)].arrive(100)
		w.waiting++
	}
	for _, tt := range []struct {
		name        string
		connections int
		change      func(n int, w *world)
		first       int // number of the first look that finds the server busy; -1: no look may
		last        Word
	}{
		{"one worker, and a client that keeps it busy", 1, func(n int, w *world) {
			w.conns[1].arrive(10)
			w.conns[1].take(10)
			if n == taken || n == taken+3 {
				queue(w, n)
			}
		}, taken + 1, Busy},
		{"whose queue is full", 1, func(n int, w *world) {
			w.limit = 1
			w.conns[1].arrive(10)
			w.conns[1].take(10)
			if n == taken || n == taken+1 {
				queue(w, n)
			}
		}, taken + 1, Busy},
		{"one worker that then hangs", 1, func(n int, w *world) {
			w.conns[1].arrive(10)
			if n < 2*taken {
				w.conns[1].take(10)
			}
			if n == taken || n == taken+3 {
				queue(w, n)
			}
		}, taken + 1, Reading},
		{"one worker that hangs from the start", 1, func(n int, w *world) {
			if n < taken {
				w.conns[1].arrive(10)
				w.conns[1].take(10)
			}
			if n == taken+2 || n == taken+3 {
				queue(w, n)
			}
		}, -1, Unread},
		{"a server that had more connections before, and accepts no new ones", 4, func(n int, w *world) {
			if n == taken {
				delete(w.conns, 4)
				queue(w, n)
			}
			for id := range uint64(3) {
				w.conns[id+1].arrive(10)
				w.conns[id+1].take(10)
			}
		}, -1, Reading},
		{"a server with many connections that accepts no new ones", FewWorkers + 1, func(n int, w *world) {
			for id := range uint64(FewWorkers) {
				w.conns[id+1].arrive(10)
				w.conns[id+1].take(10)
			}
			if n == taken {
				queue(w, n)
			}
		}, -1, Reading},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := play(newWorld(tt.connections), looks, tt.change)
			if n := first(all, Busy); n != tt.first {
				t.Errorf("detected as busy in check %d, want %d", n, tt.first)
			}
			if last := all[len(all)-1]; last.Word != tt.last {
				t.Errorf("in the end, got %s: %s; want %s", last.Word, last.Detail, tt.last)
			}
		})
	}
}
