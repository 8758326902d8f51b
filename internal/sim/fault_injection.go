package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// injectServerFault begins a fault in some servers, and ends it when the step is over. end isn't called for a
// server that has restarted since.
func (w *simCluster) injectServerFault(s *FaultStep, subjectIDs []int, begin, end func(*simServer)) {
	for _, i := range subjectIDs {
		sv := w.servers[i]
		if sv.dead {
			continue
		}
		instance := sv.instance
		f := w.checker.beginFault(kindServer, i, s.mustBeDetected())
		begin(sv)
		w.scheduleAfter(s.faultDuration(), func() {
			w.checker.endFault(f)
			if sv.instance == instance {
				end(sv)
			}
		})
	}
}

// injectStop suspends the process, as SIGSTOP does. Its kernel still acknowledges packets.
func (w *simCluster) injectStop(s *FaultStep, subjectIDs []int) {
	w.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.suspend() }, func(sv *simServer) {
		sv.resumedAt = w.now
		sv.resume()
		sv.scheduleRecordWrite()
	})
}

// injectHang blocks the goroutines that answer clients. The others keep the server's record in etcd alive.
func (w *simCluster) injectHang(s *FaultStep, subjectIDs []int) {
	w.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.hung = true }, func(sv *simServer) {
		sv.resumedAt = w.now
		sv.endHang()
	})
}

// injectSlowAnswers delays every answer.
func (w *simCluster) injectSlowAnswers(s *FaultStep, subjectIDs []int) {
	by := s.durationArg("by", 0)
	w.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.answerDelay = by }, func(sv *simServer) { sv.answerDelay = 0 })
}

// injectLoad multiplies the CPU time that packets cost. This doesn't end when the server restarts.
func (w *simCluster) injectLoad(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		sv := w.servers[i]
		f := w.checker.beginFault(kindServer, i, s.mustBeDetected())
		sv.costFactor = s.floatArg("factor", 1)
		w.scheduleAfter(s.faultDuration(), func() {
			w.checker.endFault(f)
			sv.costFactor = 1
		})
	}
}

// injectCrash ends the process. The kubelet starts it again.
func (w *simCluster) injectCrash(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		sv := w.servers[i]
		if sv.dead {
			continue
		}
		f := w.checker.beginFault(kindServer, i, s.mustBeDetected())
		sv.crash()
		w.scheduleAfter(s.durationArg("restart", 3*time.Second), func() {
			sv.restartIfDead()
			w.checker.endFault(f)
		})
	}
}

// injectPodRestart replaces pods, as a rollout does.
func (w *simCluster) injectPodRestart(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		w.replacePod(i, s.durationArg("down", 0))
	}
}

// injectRollout replaces one pod after the other.
func (w *simCluster) injectRollout(s *FaultStep, subjectIDs []int) {
	for n, i := range subjectIDs {
		w.scheduleAfter(time.Duration(n)*s.durationArg("every", 0), func() { w.replacePod(i, s.durationArg("down", 0)) })
	}
}

// replacePod deletes a server's pod, and creates another one after a while. Unlike a server that crashes,
// this one removes its record from etcd, and sends its clients the list of the other servers.
func (w *simCluster) replacePod(i int, down time.Duration) {
	sv := w.servers[i]
	if sv.dead {
		return
	}
	f := w.checker.beginFault(kindServer, i, false)
	w.api.terminatePod(i)
	w.etcd.write(sv.location, nil, func() {
		if l := &w.etcd.leases[i]; l.live {
			w.hints.stale = true
			w.etcd.expireLease(i)
		}
	})
	w.scheduleAfter(50*time.Millisecond, func() {
		if !sv.dead { // it may have crashed in the meantime
			for _, c := range sv.sessions {
				c.hints = w.hints.list(w)
			}
			sv.crash()
		}
		w.scheduleAfter(down, func() {
			w.api.recreatePod(i)
			sv.restartIfDead()
			w.scheduleAfter(time.Second, func() { w.api.markPodReady(i) })
			w.checker.endFault(f)
		})
	})
}

// injectCPUStarvation lets processes run only for a part of each period.
func (w *simCluster) injectCPUStarvation(s *FaultStep, subjectIDs []int) {
	run, period := s.durationArg("run", 0), s.durationArg("period", 0)
	if period-run > time.Second/2 { // Rollcall may detect such long pauses as a fault, but doesn't have to
		var servers []int
		for _, sv := range w.servers {
			for _, i := range subjectIDs {
				if slices.Contains(w.processesToStarve(s, i), &sv.simProcess) {
					servers = append(servers, sv.id)
				}
			}
		}
		nothing := func(*simServer) {}
		w.injectServerFault(&FaultStep{Args: map[string]string{"for": s.Args["for"], "expect": "no"}}, servers, nothing, nothing)
	}
	end := w.now + s.faultDuration()
	for _, i := range subjectIDs {
		var turn func()
		turn = func() {
			if w.now >= end {
				return
			}
			for _, p := range w.processesToStarve(s, i) {
				p.pauseFor(period - run)
			}
			w.scheduleAfter(period, turn)
		}
		turn()
	}
}

// processesToStarve returns the processes that a subject of "starve" stands for.
func (w *simCluster) processesToStarve(s *FaultStep, i int) []*simProcess {
	switch {
	case strings.HasPrefix(s.Subject, "server"):
		return []*simProcess{&w.servers[i].simProcess}
	case strings.HasPrefix(s.Subject, "agent"):
		return []*simProcess{&w.agents[i].simProcess}
	}
	return w.processesOnNode(i)
}

func (w *simCluster) processesOnNode(node int) []*simProcess {
	var l []*simProcess
	for _, s := range w.servers {
		if s.location == node {
			l = append(l, &s.simProcess)
		}
	}
	l = append(l, &w.agents[node].simProcess)
	for _, c := range w.controllers {
		if c.location == node {
			l = append(l, &c.simProcess)
		}
	}
	return l
}

// injectCPUBursts takes the CPU time from everything on a node, at random times and for random durations. "every"
// is the mean time between them, and "last" the longest duration.
func (w *simCluster) injectCPUBursts(s *FaultStep, subjectIDs []int) {
	every, last := float64(s.durationArg("every", 0)), int64(s.durationArg("last", 0))
	end := w.now + s.faultDuration()
	for _, i := range subjectIDs {
		var burst func()
		burst = func() {
			if w.now >= end {
				return
			}
			for _, p := range w.processesOnNode(i) {
				p.pauseFor(time.Duration(w.rnd.Int64N(last)))
			}
			w.checker.lastFaultChangeAt = w.now // each burst is a separate fault
			w.scheduleAfter(time.Duration(w.rnd.ExpFloat64()*every), burst)
		}
		w.scheduleAfter(time.Duration(w.rnd.ExpFloat64()*every), burst)
	}
}

// injectAgentPause gives agents no CPU time.
func (w *simCluster) injectAgentPause(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		w.agents[i].pauseFor(s.durationArg("for", time.Second))
	}
}

// injectNodePowerOff switches nodes off.
func (w *simCluster) injectNodePowerOff(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		if w.net.nodeOff[i] {
			continue
		}
		faults := []*injectedFault{w.checker.beginFault(kindNode, i, s.mustBeDetected())}
		w.net.nodeOff[i] = true
		w.net.nodesOffCount++
		for _, sv := range w.servers {
			if sv.location == i && !sv.dead {
				f := w.checker.beginFault(kindServer, sv.id, s.mustBeDetected())
				f.nodeOff = true
				faults = append(faults, f)
				sv.stopServer()
			}
		}
		a := w.agents[i]
		a.stopAgent()
		for _, c := range a.sessions {
			if c != nil {
				c.stateVersion++
			}
		}
		for _, c := range w.controllers {
			if c.location == i {
				c.markDead()
			}
		}
		w.scheduleAfter(s.faultDuration(), func() { w.powerOn(i, faults) })
	}
}

func (w *simCluster) powerOn(node int, faults []*injectedFault) {
	w.net.nodeOff[node] = false
	w.net.nodesOffCount--
	for _, f := range faults {
		w.checker.endFault(f)
	}
	for _, sv := range w.servers {
		if sv.location == node && sv.dead {
			sv.startServer()
		}
	}
	if a := w.agents[node]; w.withRollcall {
		a.startAgent()
		for _, c := range a.sessions {
			c.disconnectedAt = w.now
			c.triedServers, c.failedRounds = c.triedServers[:0], 0
			c.dialNextServer()
		}
	} else {
		a.markStarted()
	}
	for _, c := range w.controllers {
		if c.location == node && c.dead {
			c.startController()
		}
	}
}

// injectPacketLoss drops packets between locations: all of them, or a share.
func (w *simCluster) injectPacketLoss(s *FaultStep, _ []int) {
	from, _ := parseLocations(s.Args["from"], &w.cfg) // FaultStep.validate has already reported errors
	to, _ := parseLocations(s.Args["to"], &w.cfg)
	share := s.floatArg("share", 1)
	rules := []*lossRule{{from, to, share}}
	if s.Args["oneway"] == "" && s.Args["from"] != s.Args["to"] {
		rules = append(rules, &lossRule{to, from, share})
	}
	w.net.lossRules = append(w.net.lossRules, rules...)
	w.checkStoreReachable()
	w.scheduleAfter(s.faultDuration(), func() {
		w.net.lossRules = slices.DeleteFunc(w.net.lossRules, func(r *lossRule) bool { return slices.Contains(rules, r) })
		w.checker.lastFaultChangeAt, w.networkHealedAt = w.now, w.now
		w.checkStoreReachable()
	})
}

// injectClockJump sets clocks ahead.
func (w *simCluster) injectClockJump(s *FaultStep, subjectIDs []int) {
	by := s.durationArg("by", 0)
	for _, i := range subjectIDs {
		switch kind, _, _ := strings.Cut(s.Subject, "-"); strings.TrimSuffix(kind, "s") {
		case "server":
			w.servers[i].clockSkew += by
			w.servers[i].resumedAt = w.now // to the server, it looks like a suspension
		case "agent":
			w.agents[i].clockSkew += by
		case "controller":
			if i < len(w.controllers) {
				w.controllers[i].clockSkew += by
				w.controllers[i].scheduleDecision()
			}
		}
	}
}

// injectEtcdOutage makes etcd unavailable.
func (w *simCluster) injectEtcdOutage(s *FaultStep, _ []int) {
	w.etcd.beginOutage()
	w.scheduleAfter(s.faultDuration(), w.etcd.endOutage)
}

// injectLeaderCrash ends the controller that leads, and starts it again later.
func (w *simCluster) injectLeaderCrash(s *FaultStep, _ []int) {
	if w.etcd.leader < 0 || !w.withRollcall {
		return
	}
	c := w.controllers[w.etcd.leader]
	c.markDead()
	w.scheduleAfter(s.faultDuration(), func() {
		if c.dead && !w.net.nodeOff[c.location] {
			c.startController()
		}
	})
}

// injectMassReconnect breaks the connections of a share of all clients at the same time.
func (w *simCluster) injectMassReconnect(s *FaultStep, _ []int) {
	share := s.floatArg("share", 1)
	for _, c := range w.clients {
		if !c.isAgent && c.state == clientOnline && w.rnd.Float64() < share {
			c.handleConnBroken(c.server, c.stateVersion)
		}
	}
}

// injectFailoverPause pauses failover, as `rollcall pause` does.
func (w *simCluster) injectFailoverPause(s *FaultStep, _ []int) {
	w.paused = true
	w.publishToControllers(putUpdate(record.PauseKey, record.FailoverPause{PausedBy: "somebody"}))
	w.scheduleAfter(s.faultDuration(), func() {
		w.paused = false
		w.publishToControllers(deleteUpdate[record.FailoverPause](record.PauseKey))
	})
}
