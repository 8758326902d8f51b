package reporter

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/internal/report"
)

func TestOnlyStarvedProcessPacesHandshakes(t *testing.T) {
	p, now := handshakePacer{stallDetector: &report.StallDetector{}}, time.Unix(1000, 0)
	for range 3 {
		if p.mustWait(0, now) || !p.tryStartHandshake(now) {
			t.Fatal("a healthy process has to wait")
		}
	}
	agenttest.Starve(p.stallDetector, now.Add(time.Hour))
	for range 3 {
		now = now.Add(starvedHandshakeGap)
		if early := now.Add(-1); !p.mustWait(time.Hour, early) || p.tryStartHandshake(early) {
			t.Error("a handshake may start while the last one can still run")
		}
		if !p.mustWait(starvedSearchDelay-1, now) {
			t.Error("a session may dial before it could read a late answer")
		}
		if p.mustWait(starvedSearchDelay, now) || !p.tryStartHandshake(now) {
			t.Error("a session that has waited may not connect")
		}
	}
}

func TestWaitForPacerDoesNotUseUpSearchForBestServer(t *testing.T) {
	p, now := &handshakePacer{stallDetector: &report.StallDetector{}}, time.Unix(1000, 0)
	agenttest.Starve(p.stallDetector, now.Add(time.Hour))
	var first, second reportSession
	if !first.mustWait(p, now) || !second.mustWait(p, now) {
		t.Fatal("a starved session dials at once")
	}
	now = now.Add(starvedSearchDelay)
	if !first.wantsBestServer(now) || !second.wantsBestServer(now) {
		t.Error("a session takes any server after its first wait")
	}
	if !first.tryStartHandshake(p, now) || second.tryStartHandshake(p, now) || !first.mustWait(p, now) {
		t.Fatal("handshakes aren't paced")
	}
	now = now.Add(starvedHandshakeGap)
	if !second.wantsBestServer(now) {
		t.Error("a session takes any server after it has waited for the other session")
	}
	if first.wantsBestServer(now) {
		t.Error("a session insists on the best server after its handshake has failed")
	}
}
