package agent

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
)

// The reports of an agent don't count while it is ill, so it must not be ill for too
// long.
func TestAgentRecoversAfterPacketLossEnds(t *testing.T) {
	const signs = 2 * time.Second // how long the network is bad
	began := time.Unix(1000, 0)
	var ill illness
	now := began
	for ; now.Sub(began) < signs; now = now.Add(healthEvery) {
		if ill.look(now, 1) == 0 {
			t.Fatalf("the agent is healthy %v after packets began to be lost", now.Sub(began))
		}
	}
	for ill.look(now, 0) > 0 {
		now = now.Add(healthEvery)
	}
	if took, want := now.Sub(began), signs+pausedetector.DistrustPeriod; took < want-healthEvery || took > want+healthEvery {
		t.Errorf("the agent was unhealthy for %v, want %v", took, want)
	}
}
