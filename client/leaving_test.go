package client_test

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/test/crowd"
	"github.com/rollcall-dev/rollcall/test/servers"
)

const (
	benchClientCount       = 10_000
	benchHeartbeatInterval = 10 * time.Second
	// benchMoveRate is the rate at which the receiving servers together accept clients.
	benchMoveRate = 500
)

// moveCounter counts, for each second after a fault, how many clients have moved.
type moveCounter struct {
	mu                sync.Mutex
	faultAt           time.Time // zero: there was no fault yet
	movesPerSecond    []int     // clients that another server has accepted
	connectsPerSecond []float64 // attempts to connect, also those that a server refused
}

func (a *moveCounter) recordEvent(l crowd.Line) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if l.Kind != client.Moved || a.faultAt.IsZero() {
		return
	}
	second := int(l.At.Sub(a.faultAt) / time.Second)
	for len(a.movesPerSecond) <= second {
		a.movesPerSecond = append(a.movesPerSecond, 0)
	}
	a.movesPerSecond[second]++
}

// BenchmarkLeaving moves 10,000 clients off one server. In one case, the server is suspended,
// and the others accept 250 clients per second each. In the other case, it is drained at 500
// clients per second. The benchmark reports how many clients arrive in the busiest second, and
// the memory of an idle client.
func BenchmarkLeaving(b *testing.B) {
	for _, test := range []struct {
		name         string
		connectRates []float64
		leave        func(*testing.B, *servers.Cluster)
	}{
		{"stopped", []float64{0, benchMoveRate / 2, benchMoveRate / 2}, func(_ *testing.B, s *servers.Cluster) { s.Servers[0].Stop() }},
		{"drained", nil, func(b *testing.B, s *servers.Cluster) {
			ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
			defer cancel()
			leader, err := s.Store.Campaign(ctx, "test")
			if err != nil {
				b.Fatal(err)
			}
			d := record.Directive{Failover: "test/drain", Incarnation: servers.Incarnation("server-0"), Drain: true, ClientsPerSecond: benchMoveRate, FirstWaveSize: 1}
			for _, to := range s.Servers[1:] {
				d.Targets = append(d.Targets, record.MoveTarget{Server: to.Name, Address: to.Address, Weight: 1})
			}
			if err := leader.PutDirective(ctx, s.Servers[0].Name, d); err != nil {
				b.Fatal(err)
			}
		}},
	} {
		b.Run(test.name, func(b *testing.B) {
			for b.Loop() {
				s := servers.Start(b, servers.Config{Servers: 3, ConnectRates: test.connectRates, Capacity: benchClientCount})
				runLeavingBenchmark(b, s, test.name, test.leave)
			}
		})
	}
}

func runLeavingBenchmark(b *testing.B, s *servers.Cluster, name string, leave func(*testing.B, *servers.Cluster)) {
	registry := prometheus.NewRegistry()
	var a moveCounter
	before := residentBytes(b)
	c, err := crowd.New(crowd.Config{
		Count: benchClientCount, Servers: s.Addresses()[:1], Presence: servers.PresenceName, StartRate: 1000,
		Interval: benchHeartbeatInterval, AckTimeout: time.Second, Misses: 2, OnLine: a.recordEvent, Registerer: registry,
	})
	if err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(b.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for c.Snapshot().Connected[s.Servers[0].Name] < benchClientCount {
		<-tick.C
	}
	b.ReportMetric(float64(residentBytes(b)-before)/benchClientCount, "B/client")
	b.ReportMetric(float64(runtime.NumGoroutine())/benchClientCount, "goroutines/client")

	// All clients share the garbage collector of this process, which real clients don't.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	leave(b, s)
	a.mu.Lock()
	a.faultAt = time.Now()
	a.mu.Unlock()
	last := answeredConnects(b, registry)
	a.connectsPerSecond = []float64{0}
	for connectedCount(c.Snapshot())-c.Snapshot().Connected[s.Servers[0].Name] < benchClientCount {
		<-tick.C
		now, second := answeredConnects(b, registry), int(time.Since(a.faultAt)/time.Second)-1
		for len(a.connectsPerSecond) <= second {
			a.connectsPerSecond = append(a.connectsPerSecond, 0)
		}
		a.connectsPerSecond[max(second, 0)] += now - last
		last = now
	}
	snapshot := c.Snapshot()
	stop()
	if err := <-done; err != nil {
		b.Error(err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	maximum, mostConnects := 0.0, 0.0
	for _, n := range a.movesPerSecond {
		maximum = max(maximum, float64(n))
	}
	for _, n := range a.connectsPerSecond {
		mostConnects = max(mostConnects, n)
	}
	b.ReportMetric(maximum, "arrivals/s")
	b.ReportMetric(mostConnects, "connects/s")
	b.ReportMetric(float64(len(a.movesPerSecond)), "s")
	b.ReportMetric(float64(snapshot.Offline), "offline")
	b.Logf("%s: %v, now at %v, offline %d", name, snapshot.MovesBy, snapshot.Connected, snapshot.Offline)
}

// answeredConnects returns how many CONNECT packets the servers have answered.
func answeredConnects(b *testing.B, r *prometheus.Registry) float64 {
	b.Helper()
	families, err := r.Gather()
	if err != nil {
		b.Fatal(err)
	}
	n := 0.0
	for _, f := range families {
		if f.GetName() == "rollcall_client_attempts_total" {
			for _, m := range f.GetMetric() {
				if outcome := m.GetLabel()[0].GetValue(); outcome == "accepted" || outcome == "refused" {
					n += m.GetCounter().GetValue()
				}
			}
		}
	}
	return n
}

// residentBytes returns the resident memory of this process in bytes, after a garbage collection.
func residentBytes(b *testing.B) int64 {
	b.Helper()
	runtime.GC()
	data, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		b.Skip(err)
	}
	var size, pages int64
	if _, err := fmt.Sscan(string(data), &size, &pages); err != nil {
		b.Fatal(err)
	}
	return pages * int64(os.Getpagesize())
}
