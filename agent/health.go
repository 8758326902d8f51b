package agent

import (
	"context"
	"runtime"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// healthCheckInterval is how often the agent checks its own health. It is a multiple of the probe
	// interval, so the checks cause no extra wake-ups.
	healthCheckInterval = 2 * probe.RequestInterval
	// maxHealthyGossipScore is the highest memberlist health score (lower is better) that still counts as
	// healthy. It isn't 0, because a single lost packet can raise the score to 1.
	maxHealthyGossipScore = 1
)

// monitorOwnHealth keeps the agent's own health scores up to date in its reports. The controller ignores the
// agent's observations while the agent is unhealthy, and for a short time afterwards.
func (a *Agent) monitorOwnHealth(ctx context.Context) error {
	var network networkHealth
	nextCheckAt := timing.NextTick(time.Now().Add(healthCheckInterval), healthCheckInterval)
	timer := time.NewTimer(time.Until(nextCheckAt))
	defer timer.Stop()
	isUnhealthy := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		// In a busy process, Go runs a goroutine that a timer wakes before those that the network wakes. Queue up
		// behind them, to see how late they are.
		runtime.Gosched()
		now := time.Now()
		a.stallDetector.CheckForStall(nextCheckAt, now)
		nextCheckAt = timing.NextTick(now, healthCheckInterval)
		timer.Reset(time.Until(nextCheckAt))
		stallScore, score, isolationScore := a.stallDetector.RecentStallPenalty(now), a.gossip.Health(), a.gossipIsolationScore()
		if a.updateStarvation(now) {
			stallScore = 1
		}
		networkScore := network.recordScore(now, max(score-maxHealthyGossipScore, isolationScore))
		health := max(networkScore, stallScore)
		if isUnhealthy != (health > 0) {
			isUnhealthy = !isUnhealthy
			a.cfg.Logger.Debug("Health of this agent changed", "healthy", !isUnhealthy, "stalled", stallScore > 0, "gossipScore", score, "isolated", isolationScore > 0)
		}
		a.reportCollector.SetObserverHealthScore(health)
		a.reportCollector.SetGossipHealthScore(networkScore)
	}
}

// updateStarvation reports whether the agent is starved, and has its probes stopped or started if that has changed.
func (a *Agent) updateStarvation(now time.Time) bool {
	isStarved := a.stallDetector.IsStarved(now)
	if a.isStarved.Swap(isStarved) == isStarved {
		return isStarved
	}
	if isStarved {
		a.cfg.Logger.Warn("Too little CPU time: this agent stops observing servers and nodes. Raise its CPU request or remove its limit (Helm value agent.resources)")
	} else {
		a.cfg.Logger.Info("Observing servers and nodes again")
	}
	timing.Wake(a.starvationChanged)
	return isStarved
}

// networkHealth remembers recent trouble with this agent's network.
type networkHealth struct {
	lastBadScoreAt time.Time
	worstScore     int // the highest score since the network was last good
}

// recordScore adds a measured score, and returns the worst score since the network was last good. The network
// is good again after report.UnreliableAfterStall without a bad score.
func (h *networkHealth) recordScore(now time.Time, score int) int {
	switch {
	case score > 0:
		h.lastBadScoreAt, h.worstScore = now, max(h.worstScore, score)
	case now.Sub(h.lastBadScoreAt) >= report.UnreliableAfterStall:
		h.worstScore = 0
	}
	return h.worstScore
}

// gossipIsolationScore returns 1 if other agents exist but gossip reaches none of them. In that case this
// node's own network is probably broken.
func (a *Agent) gossipIsolationScore() int {
	others := 0
	for _, p := range a.cfg.Cluster.Agents() {
		if p.Node != a.cfg.Node {
			others++
		}
	}
	if others >= 2 && a.gossip.Alive() == 0 {
		return 1
	}
	return 0
}
