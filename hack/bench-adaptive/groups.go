package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/test/nat"
)

const (
	networksPerGroup  = 40
	simulatedDuration = 28 * 24 * time.Hour
	// marsIntervalMargin is how far below the maximum heartbeat interval the strategy "mars" always stays.
	// The strategy "bisect" has no such margin, so its maximum is lowered by this amount to keep the
	// comparison fair.
	marsIntervalMargin = 20 * time.Second
)

// networkGroup is a group of similar simulated network environments (nat.World).
type networkGroup struct {
	name                     string
	minInterval, maxInterval time.Duration
	networks                 []nat.World
	hasFixedNATTimeouts      bool // true if the NAT timeout of each network is constant
}

// fixedNATTimeout returns the NAT timeout of the network with the given index. The timeout must be constant.
func (g networkGroup) fixedNATTimeout(world int) time.Duration {
	return g.networks[world].Networks[0].Timeouts[0].Longest
}

// groupResult holds the outcome of each heartbeat strategy in each simulated network of a group.
type groupResult struct {
	networkGroup
	outcomesByStrategy [][]nat.Outcome
}

const (
	strategyMars = iota
	strategyWeChat
	strategyBisect
)

var strategyNames = []string{"mars", "mars, WeChat's", "bisect"}

func allNetworkGroups() []networkGroup {
	const minInterval, maxInterval = 25 * time.Second, 30 * time.Minute
	var all []networkGroup
	narrow := nat.Timeouts(networksPerGroup, 4*time.Minute, 12*time.Minute, 1)
	wide := nat.Timeouts(networksPerGroup, 30*time.Second, 30*time.Minute, 2)
	for _, loss := range []float64{0, .01, .05, .1} {
		all = append(all, newFixedTimeoutGroup(fmt.Sprintf("4 to 12 min, %v loss", formatLossPercent(loss)), 210*time.Second, 600*time.Second, narrow, loss))
	}
	for _, loss := range []float64{0, .01, .05, .1} {
		all = append(all, newFixedTimeoutGroup(fmt.Sprintf("30 s to 30 min, %v loss", formatLossPercent(loss)), minInterval, maxInterval, wide, loss))
	}
	return append(all,
		networkGroup{name: "another time every 4 days, no loss", minInterval: minInterval, maxInterval: maxInterval, networks: randomNetworks(newChangingTimeoutNetwork, 0, 3)},
		networkGroup{name: "another time every 4 days, 2 % loss", minInterval: minInterval, maxInterval: maxInterval, networks: randomNetworks(newChangingTimeoutNetwork, .02, 3)},
		networkGroup{name: "another time on each of 5 networks, no loss", minInterval: minInterval, maxInterval: maxInterval, networks: randomNetworks(newRoamingNetworks, 0, 4)},
		networkGroup{name: "another time on each of 5 networks, 2 % loss", minInterval: minInterval, maxInterval: maxInterval, networks: randomNetworks(newRoamingNetworks, .02, 4)},
	)
}

func newFixedTimeoutGroup(name string, minInterval, maxInterval time.Duration, timeouts []time.Duration, loss float64) networkGroup {
	g := networkGroup{name: name, minInterval: minInterval, maxInterval: maxInterval, hasFixedNATTimeouts: true}
	for _, t := range timeouts {
		g.networks = append(g.networks, nat.Still(t, loss, simulatedDuration))
	}
	return g
}

func randomNetworks(newWorld func(*rand.Rand) nat.World, loss float64, seed uint64) []nat.World {
	var all []nat.World
	for i := range networksPerGroup {
		w := newWorld(rand.New(rand.NewPCG(seed, uint64(i))))
		w.Loss, w.Length = loss, simulatedDuration
		all = append(all, w)
	}
	return all
}

// newChangingTimeoutNetwork returns a simulated network whose NAT timeout changes every 4 days.
func newChangingTimeoutNetwork(rnd *rand.Rand) nat.World {
	n := nat.Network{Name: "home"}
	for i, t := range nat.Timeouts(7, time.Minute, 30*time.Minute, rnd.Uint64()) {
		n.Timeouts = append(n.Timeouts, nat.Timeout{From: time.Duration(i) * 4 * 24 * time.Hour, Longest: t})
	}
	return nat.World{Networks: []nat.Network{n}}
}

// newRoamingNetworks returns an environment in which the client moves between five networks, and stays 1 to 8
// hours in each.
func newRoamingNetworks(rnd *rand.Rand) nat.World {
	var w nat.World
	for i, t := range nat.Timeouts(5, time.Minute, 30*time.Minute, rnd.Uint64()) {
		w.Networks = append(w.Networks, nat.Fixed(fmt.Sprint("network", i), t))
	}
	for at := time.Duration(0); at < simulatedDuration; at += time.Hour + time.Duration(rnd.Int64N(int64(7*time.Hour))) {
		w.Stays = append(w.Stays, nat.Stay{From: at, Network: rnd.IntN(len(w.Networks))})
	}
	return w
}

func (g networkGroup) simulate() (groupResult, error) {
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
	b, err := adaptive.NewBisect(adaptive.BisectSettings{Min: g.minInterval, Max: g.maxInterval - marsIntervalMargin})
	if err != nil {
		return groupResult{}, err
	}
	r := groupResult{networkGroup: g}
	for _, s := range []adaptive.Strategy{m, w, b} {
		var all []nat.Outcome
		for seed, world := range g.networks {
			world.Longest = g.maxInterval - marsIntervalMargin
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
