//go:build linux

package main

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// agentHeartbeatInterval is how often agents send heartbeats. agentSessionTimeout is how long a server
	// keeps a session that receives no heartbeat.
	agentHeartbeatInterval, agentSessionTimeout = 500 * time.Millisecond, 2 * time.Second
	// agentReconnectDelay is how long an agent waits before it leaves a silent server: two heartbeats without
	// an answer.
	agentReconnectDelay = 2 * agentHeartbeatInterval
	// minNodeFailureReportDelay is the shortest time until an agent reports a silent node as dead. See
	// suspicion.PingInterval.
	minNodeFailureReportDelay = 1600 * time.Millisecond
	// derivedProbeInterval is how often agents probe a healthy pod of a derived Presence.
	derivedProbeInterval = 5 * time.Second
	// bootSpread is the time between the first and the last node that returns.
	bootSpread = 5 * time.Second
)

// script is what the fleet does after a zone has failed or returned.
type script []scriptStep

type scriptStep struct {
	delay time.Duration
	run   func(context.Context) error
}

func (s *script) add(delay time.Duration, run func(context.Context) error) {
	*s = append(*s, scriptStep{delay, run})
}

func (s *script) addReport(delay time.Duration, a *fakeAgent, change func(*wire.AgentReport)) {
	s.add(delay, func(ctx context.Context) error { return a.updateReport(ctx, change) })
}

func (s *script) addSuspicion(delay time.Duration, a *fakeAgent, node int, suspicion wire.Suspicion) {
	s.addReport(delay, a, func(r *wire.AgentReport) {
		if suspicion.State == wire.NodeSuspect && r.NodeSuspicions[nodeName(node)].State == wire.NodeDead {
			return // on a busy machine, the next step can overtake this one
		}
		suspicion.Since = time.Now()
		r.NodeSuspicions[nodeName(node)] = suspicion
	})
}

// play starts each step at its time after began, and returns when all have ended.
func (s script) play(ctx context.Context, began time.Time) error {
	slices.SortFunc(s, func(a, b scriptStep) int { return cmp.Compare(a.delay, b.delay) })
	group, ctx := errgroup.WithContext(ctx)
	for _, step := range s {
		if wait := time.Until(began.Add(step.delay)); wait > 0 && sleep(ctx, wait) != nil {
			break
		}
		group.Go(func() error { return step.run(ctx) })
	}
	return group.Wait()
}

// failZone cuts the power of one zone, whose servers and agents go silent. The imitations in the other zones write the
// same records as real servers and agents would, at the same times. failZone returns when etcd has their reports.
func (f *fakeFleet) failZone(ctx context.Context) error {
	began := time.Now()
	f.isZoneDown.Store(true)
	var s script
	for _, server := range f.servers {
		if inFailedZone(server.nodeIndex) {
			s.add(0, func(context.Context) error { return server.stop() })
		}
	}
	f.forEachObserverAssignment(func(a *fakeAgent, node int) {
		if inFailedZone(a.nodeIndex) || !inFailedZone(node) {
			return
		}
		dead := minNodeFailureReportDelay + rand.N(suspicion.PingInterval)
		suspect := dead - (suspicion.MissedPingsBeforeFailure-suspicion.MissedPingsBeforeSuspect)*suspicion.FastPingInterval
		s.addSuspicion(suspect, a, node, wire.Suspicion{State: wire.NodeSuspect, Detail: "8 pings unanswered in 0.87s"})
		s.addSuspicion(dead, a, node, wire.Suspicion{State: wire.NodeDead, Detail: "15 pings unanswered in 1.42s, and ports that were open don't answer"})
	}, func(a *fakeAgent, t probeTarget) {
		if inFailedZone(a.nodeIndex) || !inFailedZone(t.nodeIndex) {
			return
		}
		interval := probe.RequestInterval
		if t.isServicePod {
			interval = derivedProbeInterval
		}
		s.addReport(wire.MinHangTimeout+rand.N(interval), a, func(r *wire.AgentReport) {
			o := r.Observations[t.name]
			o.Result, o.Since, o.AnswerTimeMicros, o.Detail = wire.ProbeUnreachable, time.Now(), 0, "nothing has come from it for 1.40s"
			r.Observations[t.name] = o
		})
	})
	for _, a := range f.agents {
		f.addSessionChanges(&s, a)
	}
	return s.play(ctx, began)
}

// addSessionChanges ends the sessions of an agent in the failed zone. Other agents leave the servers of that zone.
func (f *fakeFleet) addSessionChanges(s *script, a *fakeAgent) {
	for i := range a.sessions {
		h := &a.sessions[i]
		switch serverFailed := inFailedZone(h.server.nodeIndex); {
		case inFailedZone(a.nodeIndex) && !serverFailed:
			s.add(agentSessionTimeout-rand.N(agentHeartbeatInterval), func(context.Context) error {
				now := time.Now()
				h.server.recorder.RecordOffline(h.key, h.connectCount, now, now.Add(-agentSessionTimeout))
				return nil
			})
		case !inFailedZone(a.nodeIndex) && serverFailed:
			to, delay := f.randomSurvivingServer(), agentReconnectDelay+rand.N(agentHeartbeatInterval)
			s.add(delay, func(context.Context) error {
				h.connect(to)
				return nil
			})
			if i == 0 {
				a.setRelay(to)
				s.addReport(delay, a, func(*wire.AgentReport) {}) // the records of the failed server end with its lease
			}
		}
	}
}

// randomSurvivingServer returns a random server outside the failed zone.
func (f *fakeFleet) randomSurvivingServer() *fakeServer {
	for {
		if s := f.servers[rand.IntN(len(f.servers))]; !inFailedZone(s.nodeIndex) {
			return s
		}
	}
}

// restoreZone boots the failed nodes. Their pods keep their names and addresses. It returns when etcd has all reports.
func (f *fakeFleet) restoreZone(ctx context.Context) error {
	f.isZoneDown.Store(false)
	bootDelays := make([]time.Duration, f.nodes)
	for i := range bootDelays {
		bootDelays[i] = rand.N(bootSpread)
	}
	for i, server := range f.servers {
		if inFailedZone(server.nodeIndex) {
			bootDelays[server.nodeIndex] = 0
			f.probeTargets[i].incarnation = strings.TrimSuffix(server.incarnation, ".1") + ".2"
			restarted, err := newFakeServer(context.WithoutCancel(ctx), f.etcd, f.probeTargets[i])
			if err != nil {
				return err
			}
			f.servers[i] = restarted
		}
	}
	var s script
	for _, a := range f.agents {
		if !inFailedZone(a.nodeIndex) {
			continue
		}
		first, second := f.randomSurvivingServer(), f.randomSurvivingServer()
		s.add(bootDelays[a.nodeIndex], func(ctx context.Context) error {
			a.connect(first, second)
			return a.updateReport(ctx, func(r *wire.AgentReport) {
				r.BootTime = time.Now().UnixNano()
				f.updateIncarnations(r)
			})
		})
	}
	f.forEachObserverAssignment(func(a *fakeAgent, node int) {
		if !inFailedZone(a.nodeIndex) && inFailedZone(node) {
			s.addSuspicion(bootDelays[node]+rand.N(suspicion.PingInterval), a, node, wire.Suspicion{State: wire.NodeAlive})
		}
	}, func(a *fakeAgent, t probeTarget) {
		if !inFailedZone(a.nodeIndex) && inFailedZone(t.nodeIndex) {
			s.addReport(bootDelays[t.nodeIndex]+rand.N(time.Second), a, func(r *wire.AgentReport) { r.Observations[t.name] = t.healthyProbe(time.Now()) })
		}
	})
	return s.play(ctx, time.Now())
}

// updateIncarnations makes a report describe the heartbeat servers that run now.
func (f *fakeFleet) updateIncarnations(r *wire.AgentReport) {
	for _, t := range f.probeTargets[:heartbeatServerCount] {
		if _, observes := r.Observations[t.name]; observes {
			r.Observations[t.name] = t.healthyProbe(time.Now())
		}
	}
}
