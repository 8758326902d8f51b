package agent

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// observedNode is the node "a" with a peerWatcher that observes it.
type observedNode struct {
	fakeGossip
	stalls report.StallDetector
	state  atomic.Value // the reported wire.NodeState
}

func observeNode(t *testing.T) *observedNode {
	n := &observedNode{changed: make(chan struct{}, 1), silentNodes: map[string]bool{}, members: map[string]gossip.Member{}}
	r := newPeerWatcher(peerWatcherConfig{
		Gossip: n, Stall: &n.stalls, Logger: slog.New(slog.DiscardHandler),
		Dial: func(ctx context.Context, _ string) error {
			n.mu.Lock()
			isSilent := n.silentNodes["a"]
			n.mu.Unlock()
			if isSilent {
				<-ctx.Done()
			}
			return ctx.Err()
		},
		Observe: func(_ string, s wire.Suspicion) { n.state.Store(s.State) },
		Forget:  func(string) { n.state.Store(wire.NodeState("")) },
	})
	r.SetTargets([]watchedPeer{{Node: "a", Agent: "10.1.0.1:7946"}})
	harness.Start(t, r)
	<-time.After(time.Second)
	return n
}

func (n *observedNode) countPingsFor(d time.Duration) (count int) {
	n.updateAndNotify(func() { n.pingCount = 0 })
	<-time.After(d)
	n.updateAndNotify(func() { count = n.pingCount })
	return count
}

func TestAgentThatGossipHasLostIsNotFlooded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := observeNode(t)
		n.updateAndNotify(func() { n.members["a"] = gossip.Member{Node: "a", State: gossip.Lost} })
		if got := n.countPingsFor(10 * suspicion.PingInterval); got < 9 || got > 11 {
			t.Errorf("%d pings in 10 intervals", got)
		}
	})
}

func TestStarvedReporterRestsAndThenFindsDeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := observeNode(t)
		agenttest.Starve(&n.stalls, time.Now().Add(time.Minute))
		n.updateAndNotify(func() { n.silentNodes["a"] = true })
		if pings := n.countPingsFor(time.Minute); pings != 0 || n.state.Load() != wire.NodeState("") {
			t.Errorf("while starved: %d pings and the state %q, want none", pings, n.state.Load())
		}
		<-time.After(8 * time.Second)
		if got := n.state.Load(); got != wire.NodeDead {
			t.Errorf("afterwards the node is %q, want dead", got)
		}
	})
}
