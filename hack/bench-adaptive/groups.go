package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/client/nat"
)

const (
	worldsPerGroup    = 40
	simulatedDuration = 28 * 24 * time.Hour
	// marsMargin is the Margin of the strategy mars, which never uses an interval above Max - Margin. The
	// strategy bisect uses intervals up to Max, so its Max is lower by marsMargin.
	marsMargin = 20 * time.Second
)

// worldGroup is a group of similar simulated network environments (nat.World).
type worldGroup struct {
	name                     string
	minInterval, maxInterval time.Duration
	worlds                   []nat.World
	hasFixedTimeouts         bool // the NAT timeout of a world never changes
}

// fixedTimeout returns the timeout of a world whose timeout never changes.
func (g worldGroup) fixedTimeout(world int) time.Duration {
	return g.worlds[world].Networks[0].Timeouts[0].Longest
}

// groupResult has the results of each strategy in each world of a group.
type groupResult struct {
	worldGroup
	outcomesByStrategy [][]nat.Outcome
}

const (
	strategyMars = iota
	strategyWeChat
	strategyBisect
)

var strategyNames = []string{"mars", "mars, WeChat's", "bisect"}

func allWorldGroups() []worldGroup {
	const minInterval, maxInterval = 25 * time.Second, 30 * time.Minute
	var all []worldGroup
	narrow := nat.Timeouts(worldsPerGroup, 4*time.Minute, 12*time.Minute, 1)
	wide := nat.Timeouts(worldsPerGroup, 30*time.Second, 30*time.Minute, 2)
	for _, loss := range []float64{0, .01, .05, .1} {
		all = append(all, newFixedTimeoutGroup(fmt.Sprintf("4 to 12 min, %v loss", formatLossPercent(loss)), 210*time.Second, 600*time.Second, narrow, loss))
	}
	for _, loss := range []float64{0, .01, .05, .1} {
		all = append(all, newFixedTimeoutGroup(fmt.Sprintf("30 s to 30 min, %v loss", formatLossPercent(loss)), minInterval, maxInterval, wide, loss))
	}
	return append(all,
		worldGroup{name: "another time every 4 days, no loss", minInterval: minInterval, maxInterval: maxInterval, worlds: randomWorlds(newChangingTimeoutWorld, 0, 3)},
		worldGroup{name: "another time every 4 days, 2 % loss", minInterval: minInterval, maxInterval: maxInterval, worlds: randomWorlds(newChangingTimeoutWorld, .02, 3)},
		worldGroup{name: "another time on each of 5 networks, no loss", minInterval: minInterval, maxInterval: maxInterval, worlds: randomWorlds(newRoamingWorld, 0, 4)},
		worldGroup{name: "another time on each of 5 networks, 2 % loss", minInterval: minInterval, maxInterval: maxInterval, worlds: randomWorlds(newRoamingWorld, .02, 4)},
	)
}

func newFixedTimeoutGroup(name string, minInterval, maxInterval time.Duration, timeouts []time.Duration, loss float64) worldGroup {
	g := worldGroup{name: name, minInterval: minInterval, maxInterval: maxInterval, hasFixedTimeouts: true}
	for _, t := range timeouts {
		g.worlds = append(g.worlds, nat.Still(t, loss, simulatedDuration))
	}
	return g
}

func randomWorlds(newWorld func(*rand.Rand) nat.World, loss float64, seed uint64) []nat.World {
	var all []nat.World
	for i := range worldsPerGroup {
		w := newWorld(rand.New(rand.NewPCG(seed, uint64(i))))
		w.Loss, w.Length = loss, simulatedDuration
		all = append(all, w)
	}
	return all
}

// newChangingTimeoutWorld returns a network whose timeout changes every 4 days.
func newChangingTimeoutWorld(rnd *rand.Rand) nat.World {
	n := nat.Network{Name: "home"}
	for i, t := range nat.Timeouts(7, time.Minute, 30*time.Minute, rnd.Uint64()) {
		n.Timeouts = append(n.Timeouts, nat.Timeout{From: time.Duration(i) * 4 * 24 * time.Hour, Longest: t})
	}
	return nat.World{Networks: []nat.Network{n}}
}

// newRoamingWorld returns a world in which the client moves between five networks, and stays 1 to 8 hours in
// each.
func newRoamingWorld(rnd *rand.Rand) nat.World {
	var w nat.World
	for i, t := range nat.Timeouts(5, time.Minute, 30*time.Minute, rnd.Uint64()) {
		w.Networks = append(w.Networks, nat.Fixed(fmt.Sprint("network", i), t))
	}
	for at := time.Duration(0); at < simulatedDuration; at += time.Hour + time.Duration(rnd.Int64N(int64(7*time.Hour))) {
		w.Stays = append(w.Stays, nat.Stay{From: at, Network: rnd.IntN(len(w.Networks))})
	}
	return w
}

func (g worldGroup) simulate() (groupResult, error) {
	m, err := adaptive.NewMars(adaptive.MarsSettings{Min: g.minInterval, Max: g.maxInterval})
	if err != nil {
		return groupResult{}, err
	}
	settings := adaptive.WeChat()
	settings.Min, settings.Max = g.minInterval, g.maxInterval
	w, err := adaptive.NewMars(settings)
	if err != nil {
		return groupResult{}, err
	}
	b, err := adaptive.NewBisect(adaptive.BisectSettings{Min: g.minInterval, Max: g.maxInterval - marsMargin})
	if err != nil {
		return groupResult{}, err
	}
	r := groupResult{worldGroup: g}
	for _, s := range []adaptive.Strategy{m, w, b} {
		var all []nat.Outcome
		for seed, world := range g.worlds {
			world.Longest = g.maxInterval - marsMargin
			all = append(all, nat.Run(s, world, uint64(seed), nil))
		}
		r.outcomesByStrategy = append(r.outcomesByStrategy, all)
	}
	return r, nil
}

func formatLossPercent(share float64) string {
	if share == 0 {
		return "no"
	}
	return fmt.Sprintf("%.0f %%", 100*share)
}
