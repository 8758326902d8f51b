package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// fakeGossip answers pings after 1 ms, or not at all.
type fakeGossip struct {
	changed chan struct{}

	mu          sync.Mutex
	silentNodes map[string]bool
	members     map[string]gossip.Member
	pingCount   int
}

func (f *fakeGossip) Ping(node, _ string) (time.Duration, error) {
	f.mu.Lock()
	silent := f.silentNodes[node]
	f.pingCount++
	f.mu.Unlock()
	if silent {
		<-time.After(150 * time.Millisecond)
		return 0, errors.New("no answer")
	}
	<-time.After(time.Millisecond)
	return time.Millisecond, nil
}

func (f *fakeGossip) Member(node string) (gossip.Member, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, ok := f.members[node]
	return m, ok
}

func (f *fakeGossip) Changed() <-chan struct{} { return f.changed }

func (f *fakeGossip) updateAndNotify(change func()) {
	f.mu.Lock()
	change()
	f.mu.Unlock()
	timing.Wake(f.changed)
}

func TestReporterReportsNodeAndAgentStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var mu sync.Mutex
		var log []string
		record := func(format string, a ...any) {
			mu.Lock()
			defer mu.Unlock()
			log = append(log, fmt.Sprintf(format, a...)+fmt.Sprintf("@%d", time.Since(start).Milliseconds()))
		}
		g := &fakeGossip{changed: make(chan struct{}, 1), silentNodes: map[string]bool{}, members: map[string]gossip.Member{}}
		r := newPeerWatcher(peerWatcherConfig{
			Gossip: g, Port: 10250,
			// The kubelets' ports are closed. Node a dies, while only the agent of node b ends.
			Dial: func(ctx context.Context, address string) error {
				host, port, _ := net.SplitHostPort(address)
				g.mu.Lock()
				silent := g.silentNodes["a"]
				g.mu.Unlock()
				switch {
				case port == "7946" && !silent:
					return nil
				case port == "7946" && host == "10.1.0.2":
					return &os.SyscallError{Syscall: "connect", Err: syscall.ECONNREFUSED}
				}
				<-ctx.Done()
				return ctx.Err()
			},
			Observe: func(node string, s wire.Suspicion) { record("%s %s", node, s.State) },
			Forget:  func(node string) { record("%s forgotten", node) },
			Stall:   &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler),
		})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()

		a, b := watchedPeer{Node: "a", Agent: "10.1.0.1:7946", Address: "10.0.0.1"}, watchedPeer{Node: "b", Agent: "10.1.0.2:7946", Address: "10.0.0.2"}
		r.SetTargets([]watchedPeer{a, b})
		<-time.After(time.Second)
		g.updateAndNotify(func() { g.silentNodes["a"], g.silentNodes["b"] = true, true })
		<-time.After(4 * time.Second)
		g.updateAndNotify(func() { clear(g.silentNodes) })
		<-time.After(2 * time.Second)
		g.updateAndNotify(func() { g.members["a"] = gossip.Member{Node: "a", State: gossip.Left}; g.silentNodes["a"] = true })
		<-time.After(time.Second)
		r.SetTargets([]watchedPeer{b})
		<-time.After(time.Second)
		stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		counts := map[string]int{}
		for _, l := range log {
			entry, _, _ := strings.Cut(l, "@")
			counts[entry]++
		}
		for _, want := range []string{"a suspect", "a dead", "b suspect", "b agentDown", "a left", "a forgotten"} {
			if counts[want] != 1 {
				t.Errorf("%q was reported %d times, want once", want, counts[want])
			}
		}
		if counts["a alive"] != 2 || counts["b alive"] != 2 {
			t.Errorf("alive was reported %d and %d times, want twice each", counts["a alive"], counts["b alive"])
		}
		if t.Failed() {
			t.Log(strings.Join(log, "\n"))
		}
	})
}

// If an agent answers the probes of memberlist, it isn't pinged too. Its death is noticed as
// quickly.
func TestAgentsAnsweringGossipAreNotPinged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &fakeGossip{changed: make(chan struct{}, 1), silentNodes: map[string]bool{}, members: map[string]gossip.Member{}}
		suspicions := make(chan wire.Suspicion, 10)
		r := newPeerWatcher(peerWatcherConfig{
			Gossip: g, Port: 10250,
			Dial: func(ctx context.Context, _ string) error {
				g.mu.Lock()
				silent := g.silentNodes["a"]
				g.mu.Unlock()
				if !silent {
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			},
			Observe: func(_ string, s wire.Suspicion) { suspicions <- s },
			Forget:  func(string) {},
			Stall:   &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler),
		})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()
		r.SetTargets([]watchedPeer{{Node: "a", Address: "10.0.0.1"}})
		var last time.Time
		for range 100 {
			<-time.After(400 * time.Millisecond)
			last = time.Now()
			g.updateAndNotify(func() { g.members["a"] = gossip.Member{State: gossip.Alive, Answered: last} })
		}
		g.mu.Lock()
		pings := g.pingCount
		g.silentNodes["a"] = true
		g.mu.Unlock()
		if pings != 1 { // from before memberlist's first probe
			t.Errorf("the node was pinged %d times in 40 s, want once", pings)
		}
		for _, want := range []wire.NodeState{wire.NodeAlive, wire.NodeSuspect, wire.NodeDead} {
			if s := <-suspicions; s.State != want {
				t.Fatalf("got the report %s, want %s", s.State, want)
			}
		}
		if took := time.Since(last); took > 2400*time.Millisecond {
			t.Errorf("the node was reported dead %v after its last answer, want within 2.4 s", took)
		}
		stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

func TestDialErrorsShowNodeContact(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if got := classifyDialError(dialTCP(t.Context(), l.Addr().String())); got != suspicion.DialAccepted {
		t.Errorf("a port that accepts: got %v", got)
	}
	l.Close()
	if got := classifyDialError(dialTCP(t.Context(), l.Addr().String())); got != suspicion.DialRefused {
		t.Errorf("a port that resets: got %v", got)
	}
	for err, want := range map[error]suspicion.DialResult{
		syscall.EHOSTUNREACH:     suspicion.DialNoAnswer,
		context.DeadlineExceeded: suspicion.DialNoAnswer,
		syscall.ENETUNREACH:      suspicion.DialInconclusive,
		syscall.EMFILE:           suspicion.DialInconclusive,
	} {
		if got := classifyDialError(fmt.Errorf("connect: %w", err)); got != want {
			t.Errorf("%v: got %v, want %v", err, got, want)
		}
	}
}
