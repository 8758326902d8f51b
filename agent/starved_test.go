package agent

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testport"
)

func TestStarvedAgentConnectsButObservesOnlyAfterwards(t *testing.T) {
	t.Parallel()
	heartbeats, chat := agenttest.NewServer(t, "rc/s-0"), agenttest.NewServer(t, "im/chat-0")
	c := &fakeCluster{}
	c.nodes, c.agents = []Node{{Name: "n0"}}, []Peer{{Node: "n0"}}
	c.targets = []Target{{
		Pod: chat.Name, Address: chat.Address, Limits: probe.Limits{MaxAnswerTime: time.Minute, OverloadWindow: time.Minute}, ObserverCount: 3,
		Node: "n1", Presence: "im/chat",
	}}
	a, err := New(Config{
		Node: "n0", Cluster: c, Servers: []string{heartbeats.Address}, Presence: "rc/nodes",
		Gossip: gossip.Config{BindAddr: "127.0.0.1", BindPort: testport.For(t)},
		Logger: testLogger(), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	var last wire.AgentReport
	readReport := func() {
		select {
		case r := <-heartbeats.Reports():
			last = wire.AgentReport{}
			if err := json.Unmarshal(r.Payload, &last); err != nil {
				t.Fatal(err)
			}
		default:
		}
	}
	startedAt := time.Now()
	agenttest.Starve(&a.stallDetector, startedAt)
	runInBackground(t, "agent", a.Run)
	harness.Eventually(t, "a ready agent without probes and observations", func() bool {
		agenttest.Starve(&a.stallDetector, time.Now())
		readReport()
		return a.Ready() == nil && last.UnhealthyScore > 0 && len(last.Observations) == 0 && len(chat.ClientIDs()) == 0
	})
	if took := time.Since(startedAt); took < 2*time.Second {
		t.Errorf("the agent connected after %v, so it hasn't backed off", took)
	}
	harness.Eventually(t, "the agent to observe again", func() bool {
		readReport()
		return last.Observations[chat.Name].Result == wire.ProbeOK
	})
}
