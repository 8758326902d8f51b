package agent

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/report"
)

// The reports of an agent don't count while it is unhealthy, so it must recover soon.
func TestAgentRecoversAfterPacketLossEnds(t *testing.T) {
	const lossDuration = 2 * time.Second // how long the network is bad
	began := time.Unix(1000, 0)
	var network networkHealth
	now := began
	for ; now.Sub(began) < lossDuration; now = now.Add(healthCheckInterval) {
		if network.recordScore(now, 1) == 0 {
			t.Fatalf("the agent is healthy %v after packets began to be lost", now.Sub(began))
		}
	}
	for network.recordScore(now, 0) > 0 {
		now = now.Add(healthCheckInterval)
	}
	if took, want := now.Sub(began), lossDuration+report.UnreliableAfterStall; took < want-healthCheckInterval || took > want+healthCheckInterval {
		t.Errorf("the agent was unhealthy for %v, want %v", took, want)
	}
}
