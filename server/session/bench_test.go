package session

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// newFilledTable returns a table with n sessions that send heartbeats at this interval, in random
// order.
func newFilledTable(b *testing.B, n int, interval time.Duration) (*Table[fakeLink], []*Session[fakeLink], Tick) {
	b.Helper()
	now := Tick(1)
	table := NewTable[fakeLink]()
	class, link := table.Class("im", "phone", false), &fakeLink{}
	all := make([]*Session[fakeLink], n)
	for i := range all {
		got, err := table.Attach(Arrival[fakeLink]{
			Class: class, Client: fmt.Sprintf("client-%07d", i), Principal: "alice", Link: link, Now: now,
			Lease: Lease{Interval: interval, Late: interval * 5 / 4, Offline: interval*3/2 + 5*time.Second},
		})
		if err != nil {
			b.Fatal(err)
		}
		all[i] = got.Session
	}
	rand.Shuffle(n, func(i, j int) { all[i], all[j] = all[j], all[i] })
	return table, all, now
}

// BenchmarkBeat measures a heartbeat of one of a million sessions, in random order.
func BenchmarkBeat(b *testing.B) {
	_, all, now := newFilledTable(b, 1_000_000, 10*time.Second)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		all[i].Beat(now)
		if i++; i == len(all) {
			i = 0
			now++
		}
	}
}

// BenchmarkStampAndBeat also reads the clock, as a server does before each read.
func BenchmarkStampAndBeat(b *testing.B) {
	_, all, _ := newFilledTable(b, 1_000_000, 10*time.Second)
	clock := NewClock(nil)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		all[i].Beat(clock.Stamp().Tick)
		if i++; i == len(all) {
			i = 0
		}
	}
}

// BenchmarkExpireSilent measures a tick over a million sessions with an interval of 10 s.
func BenchmarkExpireSilent(b *testing.B) {
	table, all, now := newFilledTable(b, 1_000_000, 10*time.Second)
	var silent []View[fakeLink]
	next := 0
	tick := func() {
		now++
		for range len(all) / 100 { // each session sends one heartbeat in 100 ticks
			all[next].Beat(now)
			if next++; next == len(all) {
				next = 0
			}
		}
		silent = table.ExpireSilent(now, Excuses{}, silent)
		if len(silent) > 0 {
			b.Fatalf("%d were silent", len(silent))
		}
	}
	for range 300 { // so that not all chunks are scanned in the same tick
		tick()
	}
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		now++
		for range len(all) / 100 {
			all[next].Beat(now)
			if next++; next == len(all) {
				next = 0
			}
		}
		b.StartTimer()
		silent = table.ExpireSilent(now, Excuses{}, silent)
	}
}

// BenchmarkAttach measures the beginning and the end of a session.
func BenchmarkAttach(b *testing.B) {
	table := NewTable[fakeLink]()
	class, link := table.Class("im", "phone", false), &fakeLink{}
	b.ReportAllocs()
	for b.Loop() {
		got, err := table.Attach(Arrival[fakeLink]{Class: class, Client: "c", Principal: "alice", Link: link, Now: 1, Lease: Lease{Offline: time.Second}})
		if err != nil {
			b.Fatal(err)
		}
		table.Leave(got.Session, link)
		table.Release(got.Session, link)
	}
}
