package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/test/crowd"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/servers"
)

const (
	faultClients = 60
	// faultInterval is long, because clients report Offline after 1.5 intervals.
	faultInterval = 10 * time.Second
	// faultAckTimeout is long, because servers answer slowly on a busy machine. Set
	// ROLLCALL_TEST_ACK_TIMEOUT to measure.
	faultAckTimeout = 4 * time.Second
)

func ackTimeout(t testing.TB) time.Duration {
	t.Helper()
	value := os.Getenv("ROLLCALL_TEST_ACK_TIMEOUT")
	if value == "" {
		return faultAckTimeout
	}
	d, err := time.ParseDuration(value)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// clientFleet is a group of simulated clients, with their events.
type clientFleet struct {
	*crowd.Crowd
	site *servers.Cluster
	t    *testing.T

	mu     sync.Mutex
	events []crowd.Line
}

// startFleet starts simulated clients and waits until all are connected.
func startFleet(t *testing.T, s *servers.Cluster) *clientFleet {
	t.Helper()
	p := &clientFleet{site: s, t: t}
	c, err := crowd.New(crowd.Config{
		Count: faultClients, Servers: s.Addresses(), Presence: servers.PresenceName, StartRate: 1000,
		Interval: faultInterval, AckTimeout: ackTimeout(t), MinAckTimeout: ackTimeout(t), Misses: 2,
		OnLine: func(l crowd.Line) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.events = append(p.events, l)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.Crowd = c
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	harness.Eventually(t, "all clients are connected", func() bool { return connectedCount(c.Snapshot()) == faultClients })
	p.waitUntilRecorded()
	return p
}

func connectedCount(s crowd.Snapshot) int {
	n := 0
	for _, k := range s.Connected {
		n += k
	}
	return n
}

// waitUntilRecorded waits until the store names the current server of every client.
func (p *clientFleet) waitUntilRecorded() {
	p.t.Helper()
	var keys []record.SessionKey
	for n := range faultClients {
		keys = append(keys, record.SessionKey{Namespace: "im", Presence: "android", Client: fmt.Sprintf("crowd-%d", n)})
	}
	harness.Eventually(p.t, "the sessions are recorded", func() bool {
		got, err := p.site.Store.ReadSessions(p.t.Context(), keys)
		if err != nil {
			p.t.Fatal(err)
		}
		held := map[string]int{}
		for _, r := range got {
			if r.CurrentSession == nil || r.CurrentSession.Offline {
				return false
			}
			held[r.CurrentSession.Server]++
		}
		now := p.Snapshot().Connected
		for server, n := range now {
			if held[server] != n {
				return false
			}
		}
		return connectedCount(p.Snapshot()) == faultClients
	})
}

// waitUntilMovedOff waits until all clients have moved off the first server, for one of the reasons. It logs how
// long this took after the fault, and after the first unanswered heartbeat.
func (p *clientFleet) waitUntilMovedOff(startedAt time.Time, reasons string) {
	t, from := p.t, p.site.Servers[0].Name
	t.Helper()
	harness.Eventually(t, "all clients have moved to other servers", func() bool {
		s := p.Snapshot()
		return s.Connected[from] == 0 && connectedCount(s) == faultClients
	})
	p.waitUntilRecorded()
	p.mu.Lock()
	defer p.mu.Unlock()
	var all, beat []time.Duration
	late := map[string]time.Time{}
	for _, l := range p.events {
		if l.At.Before(startedAt) {
			continue // this event is from the startup, when the machine was busy
		}
		switch l.Kind {
		case client.Offline:
			t.Errorf("%s went offline: %s", l.Client, l.Error)
		case client.Late:
			if _, ok := late[l.Client]; !ok {
				late[l.Client] = l.At.Add(-ackTimeout(t))
			}
		case client.Moved:
			if l.From != from || !strings.Contains(reasons, l.Reason) {
				t.Errorf("%s moved from %s (%s), want from %s (%s): %s", l.Client, l.From, l.Reason, from, reasons, l.Error)
			}
			all = append(all, l.At.Sub(startedAt))
			if at, ok := late[l.Client]; ok {
				beat = append(beat, l.At.Sub(at))
			}
		}
	}
	logDurations := func(what string, l []time.Duration) {
		if len(l) == 0 {
			return
		}
		slices.Sort(l)
		t.Logf("%s: %d clients, first %v, median %v, last %v", what, len(l),
			l[0].Round(time.Millisecond), l[len(l)/2].Round(time.Millisecond), l[len(l)-1].Round(time.Millisecond))
	}
	s := p.Snapshot()
	t.Logf("interval %v, answer timeout at most %v, leaving takes %v; moved %v, now %v", faultInterval, ackTimeout(t), 2*ackTimeout(t), s.MovesBy, s.Connected)
	logDurations("moved after the fault", all)
	logDurations("moved after the first unanswered heartbeat", beat)
}

func TestClientLeavesFaultyServer(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name, reasons string
		begin         func(*testing.T, *servers.Cluster)
	}{
		{"stopped", "late", func(_ *testing.T, s *servers.Cluster) { s.Servers[0].Stop() }},
		{"killed", "broken", func(_ *testing.T, s *servers.Cluster) { s.Servers[0].Kill() }},
		{"slow", "late", func(t *testing.T, s *servers.Cluster) { s.Servers[0].Delay(2 * ackTimeout(t)) }},
		{"draining", "directed", drainFirstServer},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			s := servers.Start(t, servers.Config{Servers: 3})
			p := startFleet(t, s)
			startedAt := time.Now()
			fault.begin(t, s)
			p.waitUntilMovedOff(startedAt, fault.reasons)
		})
	}
}

// drainFirstServer moves all clients from the first server to the last one.
func drainFirstServer(t *testing.T, s *servers.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	leader, err := s.Store.Campaign(ctx, "test")
	if err != nil {
		t.Fatal(err)
	}
	if err := leader.PutDirective(ctx, s.Servers[0].Name, record.Directive{
		Failover: "test/drain", Incarnation: servers.Incarnation("server-0"), Drain: true, ClientsPerSecond: 50, FirstWaveSize: 2,
		Targets: []record.MoveTarget{{Server: s.Servers[2].Name, Address: s.Servers[2].Address, Weight: 1}},
	}); err != nil {
		t.Fatal(err)
	}
}

func TestClientStaysOnSlightlySlowServer(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 2})
	p := startFleet(t, s)
	s.Servers[0].Delay(ackTimeout(t) / 8)
	harness.Consistently(t, "no client has moved", faultInterval+2*time.Second, func() bool { return p.Snapshot().Moves == 0 })
}

func TestRealServerAcceptsBeatsAndRefusesReports(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 1})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cfg := client.Config{Servers: s.Addresses(), Presence: servers.PresenceName, ClientID: "ann", Password: "wrong", AckTimeout: ackTimeout(t)}
	if _, err := client.Dial(ctx, cfg); !errors.Is(err, client.ErrCredentials) {
		t.Errorf("error %v, want ErrCredentials", err)
	}
	cfg.Password = ""
	c, err := client.Dial(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	if address, server := c.Server(); address != s.Servers[0].Address || server != s.Servers[0].Name {
		t.Errorf("connected to %s (%s), want %s (%s)", address, server, s.Servers[0].Address, s.Servers[0].Name)
	}
	if err := c.Beat(ctx, nil); err != nil {
		t.Error(err)
	}
	var refusal *client.Refusal
	if err := c.Report(ctx, []byte("{}")); !errors.As(err, &refusal) {
		t.Errorf("error %v, want a refusal: this client has no right to report", err)
	}
	key := []record.SessionKey{{Namespace: "im", Presence: "android", Client: "ann"}}
	recorded := func(offline bool) func() bool {
		return func() bool {
			got, err := s.Store.ReadSessions(t.Context(), key)
			return err == nil && got[0].CurrentSession != nil && got[0].CurrentSession.Offline == offline
		}
	}
	harness.Eventually(t, "the session is recorded as online", recorded(false))
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	startedAt := time.Now()
	harness.Eventually(t, "the session is recorded as offline", recorded(true))
	t.Logf("offline %v after Close", time.Since(startedAt).Round(time.Millisecond))
}

// The servers of a watcher and of the watched client fail and return.
func TestWatchSurvivesServerFailures(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 2})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dial := func(id string, change func(*client.Config)) *client.Client {
		t.Helper()
		cfg := client.Config{Servers: s.Addresses(), Presence: servers.PresenceName, ClientID: id, Interval: time.Second, AckTimeout: ackTimeout(t), MinAckTimeout: ackTimeout(t)}
		if change != nil {
			change(&cfg)
		}
		c, err := client.Dial(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	watcher := dial("watcher", nil)
	changes := make(chan client.Change, 100)
	go func() {
		for c, err := range watcher.Watch(ctx, servers.PresenceName, "") {
			if err != nil {
				c.Client = err.Error()
			}
			changes <- c
		}
	}()
	until := func(what string, ok func(client.Change) bool) client.Change {
		t.Helper()
		for {
			select {
			case c := <-changes:
				if ok(c) {
					return c
				}
			case <-ctx.Done():
				t.Fatalf("no change arrived for: %s", what)
			}
		}
	}
	until("the end of the list", func(c client.Change) bool { return c.Client == "" })
	ann := dial("ann", func(c *client.Config) { c.Attributes = map[string]string{"mood": "fine"} })
	came := until("ann is online", func(c client.Change) bool { return c.Client == "ann" && c.Online && c.Attributes["mood"] == "fine" })
	if err := ann.SetAttributes(ctx, map[string]string{"mood": "better"}); err != nil {
		t.Error(err)
	}
	until("ann has new attributes", func(c client.Change) bool { return c.Attributes["mood"] == "better" && c.Revision > came.Revision })
	_, name := watcher.Server()
	for _, one := range s.Servers {
		if one.Name == name {
			one.Kill()
		}
	}
	until("the end of the list from the other server", func(c client.Change) bool { return c.Client == "" })
	// If ann was on the same server, only a controller would report her offline.
	harness.Eventually(t, "ann is on the other server too", func() bool {
		_, at := ann.Server()
		return at != "" && at != name
	})
	_, name = ann.Server()
	s.Recorded(t, "ann", name)
	if err := ann.Close(); err != nil {
		t.Error(err)
	}
	gone := until("ann is offline", func(c client.Change) bool { return c.Client == "ann" && !c.Online })
	if gone.Revision <= came.Revision {
		t.Errorf("ann went offline at revision %d, want more than %d, at which she came online", gone.Revision, came.Revision)
	}
}
