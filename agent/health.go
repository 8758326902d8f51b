package agent

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
)

const (
	// healthCheckInterval is how often the agent checks its own health. It is a multiple of the probe
	// interval, so the checks cause no extra wake-ups.
	healthCheckInterval = 2 * probe.Interval
	// maxHealthyGossipScore is the highest memberlist health score that still counts as healthy. One lost
	// packet can cause this score.
	maxHealthyGossipScore = 1
)

// watchHealth keeps the health scores in this agent's reports up to date. The agent's observations don't
// count while it is unhealthy, and for a short time after that.
func (a *Agent) watchHealth(ctx context.Context) error {
	var network networkHealth
	nextCheckAt := probe.NextTick(time.Now().Add(healthCheckInterval), a.probePhase)
	timer := time.NewTimer(time.Until(nextCheckAt))
	defer timer.Stop()
	isUnhealthy := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		now := time.Now()
		a.pauseDetector.CheckForPause(nextCheckAt, now)
		nextCheckAt = probe.NextTick(now.Add(healthCheckInterval-probe.Interval/2), a.probePhase)
		timer.Reset(time.Until(nextCheckAt))
		pauseScore, score, isolationScore := a.pauseDetector.HealthPenalty(now), a.gossip.Health(), a.isolationScore()
		networkScore := network.recordScore(now, max(score-maxHealthyGossipScore, isolationScore))
		health := max(networkScore, pauseScore)
		if isUnhealthy != (health > 0) {
			isUnhealthy = !isUnhealthy
			a.cfg.Logger.Debug("Health of this agent changed", "healthy", !isUnhealthy, "stalled", pauseScore > 0, "gossipScore", score, "isolated", isolationScore > 0)
		}
		a.collector.SetHealth(health)
		a.collector.SetGossipHealth(networkScore)
	}
}

// networkHealth remembers recent trouble with this agent's network.
type networkHealth struct {
	lastBadAt  time.Time
	worstScore int // the highest score since the network was last good
}

// recordScore adds a measured score, and returns the worst score since the network was last good. The network
// is good again after pausedetector.DistrustPeriod without a bad score.
func (h *networkHealth) recordScore(now time.Time, score int) int {
	switch {
	case score > 0:
		h.lastBadAt, h.worstScore = now, max(h.worstScore, score)
	case now.Sub(h.lastBadAt) >= pausedetector.DistrustPeriod:
		h.worstScore = 0
	}
	return h.worstScore
}

// isolationScore returns 1 if gossip knows no other agent although there are some. Then this node's own
// network is probably broken.
func (a *Agent) isolationScore() int {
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
