package agent

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
)

const (
	// healthEvery is how often the agent checks itself. The process already wakes up at these
	// times, to probe.
	healthEvery = 2 * probe.Interval
	// tolerated is the highest health score of memberlist that still counts as healthy. One lost
	// packet can cause this score.
	tolerated = 1
)

// watchHealth reports whether this agent's observations count. They don't while the agent is ill,
// and for stall.Memory after that.
func (a *Agent) watchHealth(ctx context.Context) error {
	var was illness
	due := probe.NextTick(time.Now().Add(healthEvery), a.phase)
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	ill := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		now := time.Now()
		a.stall.CheckForPause(due, now)
		due = probe.NextTick(now.Add(healthEvery-probe.Interval/2), a.phase)
		timer.Reset(time.Until(due))
		stalled, score, alone := a.stall.HealthPenalty(now), a.gossip.Health(), a.isolation()
		deaf := was.look(now, max(score-tolerated, alone))
		health := max(deaf, stalled)
		if ill != (health > 0) {
			ill = !ill
			a.cfg.Logger.Debug("Health of this agent changed", "healthy", !ill, "stalled", stalled > 0, "gossipScore", score, "isolated", alone > 0)
		}
		a.board.SetHealth(health)
		a.board.SetGossipHealth(deaf)
	}
}

// illness remembers how bad the network of this agent was.
type illness struct {
	last  time.Time // when the network was last bad
	worst int       // score since it was last good
}

// look returns the worst score since the network was last good. The network is good again after
// stall.Memory without a bad score. sign is the score that was just measured.
func (i *illness) look(now time.Time, sign int) int {
	switch {
	case sign > 0:
		i.last, i.worst = now, max(i.worst, sign)
	case now.Sub(i.last) >= pausedetector.DistrustPeriod:
		i.worst = 0
	}
	return i.worst
}

// isolation returns 1 if gossip knows no other agent although there are some. Then this node's own
// network is probably broken.
func (a *Agent) isolation() int {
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
