package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// injectServerFault begins a fault in some servers, and ends it when the step is over. end isn't called for a
// server that has restarted since.
func (cl *simCluster) injectServerFault(s *FaultStep, subjectIDs []int, begin, end func(*simServer)) {
	for _, i := range subjectIDs {
		sv := cl.servers[i]
		if sv.dead {
			continue
		}
		instance := sv.instance
		f := cl.checker.beginFault(kindServer, i, s.mustBeDetected())
		begin(sv)
		cl.scheduleAfter(s.faultDuration(), func() {
			cl.checker.endFault(f)
			if sv.instance == instance {
				end(sv)
			}
		})
	}
}

// injectStop suspends the process, as SIGSTOP does. Its kernel still acknowledges packets.
func (cl *simCluster) injectStop(s *FaultStep, subjectIDs []int) {
	cl.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.suspend() }, func(sv *simServer) {
		sv.resumedAt = cl.now
		sv.resume()
		sv.scheduleRecordWrite()
	})
}

// injectHang blocks the goroutines that answer clients. The server's other goroutines keep its record in etcd
// alive.
func (cl *simCluster) injectHang(s *FaultStep, subjectIDs []int) {
	cl.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.hung = true }, func(sv *simServer) {
		sv.resumedAt = cl.now
		sv.endHang()
	})
}

// injectSlowAnswers delays every answer.
func (cl *simCluster) injectSlowAnswers(s *FaultStep, subjectIDs []int) {
	by := s.durationArg("by", 0)
	cl.injectServerFault(s, subjectIDs, func(sv *simServer) { sv.answerDelay = by }, func(sv *simServer) { sv.answerDelay = 0 })
}

// injectLoad multiplies the CPU time that packets cost. The load continues when the server restarts.
func (cl *simCluster) injectLoad(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		sv := cl.servers[i]
		f := cl.checker.beginFault(kindServer, i, s.mustBeDetected())
		sv.costFactor = s.floatArg("factor", 1)
		cl.scheduleAfter(s.faultDuration(), func() {
			cl.checker.endFault(f)
			sv.costFactor = 1
		})
	}
}

// injectCrash ends the process. The kubelet starts it again.
func (cl *simCluster) injectCrash(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		sv := cl.servers[i]
		if sv.dead {
			continue
		}
		f := cl.checker.beginFault(kindServer, i, s.mustBeDetected())
		sv.crash()
		cl.scheduleAfter(s.durationArg("restart", 3*time.Second), func() {
			sv.restartIfDead()
			cl.checker.endFault(f)
		})
	}
}

// injectPodRestart replaces pods, as a rollout does.
func (cl *simCluster) injectPodRestart(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		cl.replacePod(i, s.durationArg("down", 0))
	}
}

// injectRollout replaces one pod after the other.
func (cl *simCluster) injectRollout(s *FaultStep, subjectIDs []int) {
	for n, i := range subjectIDs {
		cl.scheduleAfter(time.Duration(n)*s.durationArg("every", 0), func() { cl.replacePod(i, s.durationArg("down", 0)) })
	}
}

// replacePod deletes a server's pod, and creates another one after the time down. Unlike in a crash, the
// server removes its record from etcd, and sends its clients the list of the other servers.
func (cl *simCluster) replacePod(i int, down time.Duration) {
	sv := cl.servers[i]
	if sv.dead {
		return
	}
	f := cl.checker.beginFault(kindServer, i, false)
	cl.api.terminatePod(i)
	cl.etcd.write(sv.location, nil, func() {
		if l := &cl.etcd.leases[i]; l.live {
			cl.hints.stale = true
			cl.etcd.expireLease(i)
		}
	})
	cl.scheduleAfter(50*time.Millisecond, func() {
		if !sv.dead { // the server may have crashed in the meantime
			for _, c := range sv.sessions {
				c.hints = cl.hints.list(cl)
			}
			sv.crash()
		}
		cl.scheduleAfter(down, func() {
			cl.api.recreatePod(i)
			sv.restartIfDead()
			cl.scheduleAfter(time.Second, func() { cl.api.markPodReady(i) })
			cl.checker.endFault(f)
		})
	})
}

// injectCPUStarvation lets processes run only for a part of each period.
func (cl *simCluster) injectCPUStarvation(s *FaultStep, subjectIDs []int) {
	run, period := s.durationArg("run", 0), s.durationArg("period", 0)
	if period-run > time.Second/2 { // Rollcall may detect such long pauses as a fault, but doesn't have to
		var servers []int
		for _, sv := range cl.servers {
			for _, i := range subjectIDs {
				if slices.Contains(cl.processesToStarve(s, i), &sv.simProcess) {
					servers = append(servers, sv.id)
				}
			}
		}
		nothing := func(*simServer) {}
		cl.injectServerFault(&FaultStep{Args: map[string]string{"for": s.Args["for"], "expect": "no"}}, servers, nothing, nothing)
	}
	end := cl.now + s.faultDuration()
	for _, i := range subjectIDs {
		var turn func()
		turn = func() {
			if cl.now >= end {
				return
			}
			for _, p := range cl.processesToStarve(s, i) {
				p.pauseFor(period - run)
			}
			cl.scheduleAfter(period, turn)
		}
		turn()
	}
}

// processesToStarve returns the processes that a "starve" step affects: server i, agent i, or all processes
// on node i.
func (cl *simCluster) processesToStarve(s *FaultStep, i int) []*simProcess {
	switch {
	case strings.HasPrefix(s.Subject, "server"):
		return []*simProcess{&cl.servers[i].simProcess}
	case strings.HasPrefix(s.Subject, "agent"):
		return []*simProcess{&cl.agents[i].simProcess}
	}
	return cl.processesOnNode(i)
}

func (cl *simCluster) processesOnNode(node int) []*simProcess {
	var l []*simProcess
	for _, s := range cl.servers {
		if s.location == node {
			l = append(l, &s.simProcess)
		}
	}
	l = append(l, &cl.agents[node].simProcess)
	for _, c := range cl.controllers {
		if c.location == node {
			l = append(l, &c.simProcess)
		}
	}
	return l
}

// injectCPUBursts pauses all processes on a node, at random times and for random durations. The argument
// "every" is the mean time between two bursts, and "last" the longest duration.
func (cl *simCluster) injectCPUBursts(s *FaultStep, subjectIDs []int) {
	every, last := float64(s.durationArg("every", 0)), int64(s.durationArg("last", 0))
	end := cl.now + s.faultDuration()
	for _, i := range subjectIDs {
		var burst func()
		burst = func() {
			if cl.now >= end {
				return
			}
			for _, p := range cl.processesOnNode(i) {
				p.pauseFor(time.Duration(cl.rnd.Int64N(last)))
			}
			cl.checker.lastFaultChangeAt = cl.now // each burst is a separate fault
			cl.scheduleAfter(time.Duration(cl.rnd.ExpFloat64()*every), burst)
		}
		cl.scheduleAfter(time.Duration(cl.rnd.ExpFloat64()*every), burst)
	}
}

// injectAgentPause gives agents no CPU time.
func (cl *simCluster) injectAgentPause(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		cl.agents[i].pauseFor(s.durationArg("for", time.Second))
	}
}

// injectNodePowerOff switches nodes off.
func (cl *simCluster) injectNodePowerOff(s *FaultStep, subjectIDs []int) {
	for _, i := range subjectIDs {
		if cl.net.nodeOff[i] {
			continue
		}
		faults := []*injectedFault{cl.checker.beginFault(kindNode, i, s.mustBeDetected())}
		cl.net.nodeOff[i] = true
		cl.net.nodesOffCount++
		for _, sv := range cl.servers {
			if sv.location == i && !sv.dead {
				f := cl.checker.beginFault(kindServer, sv.id, s.mustBeDetected())
				f.nodeOff = true
				faults = append(faults, f)
				sv.stopServer()
			}
		}
		a := cl.agents[i]
		a.stopAgent()
		for _, c := range a.sessions {
			if c != nil {
				c.stateVersion++
			}
		}
		for _, c := range cl.controllers {
			if c.location == i {
				c.markDead()
			}
		}
		cl.scheduleAfter(s.faultDuration(), func() { cl.powerOn(i, faults) })
	}
}

func (cl *simCluster) powerOn(node int, faults []*injectedFault) {
	cl.net.nodeOff[node] = false
	cl.net.nodesOffCount--
	for _, f := range faults {
		cl.checker.endFault(f)
	}
	for _, sv := range cl.servers {
		if sv.location == node && sv.dead {
			sv.startServer()
		}
	}
	if a := cl.agents[node]; cl.withRollcall {
		a.startAgent()
		for _, c := range a.sessions {
			c.disconnectedAt = cl.now
			c.triedServers, c.failedRounds = c.triedServers[:0], 0
			c.dialNextServer()
		}
	} else {
		a.markStarted()
	}
	for _, c := range cl.controllers {
		if c.location == node && c.dead {
			c.startController()
		}
	}
}

// injectPacketLoss drops packets between locations: all of them, or a share.
func (cl *simCluster) injectPacketLoss(s *FaultStep, _ []int) {
	from, _ := parseLocations(s.Args["from"], &cl.cfg) // FaultStep.validate has already reported errors
	to, _ := parseLocations(s.Args["to"], &cl.cfg)
	share := s.floatArg("share", 1)
	rules := []*lossRule{{from, to, share}}
	if s.Args["oneway"] == "" && s.Args["from"] != s.Args["to"] {
		rules = append(rules, &lossRule{to, from, share})
	}
	cl.net.lossRules = append(cl.net.lossRules, rules...)
	cl.checkStoreReachable()
	cl.scheduleAfter(s.faultDuration(), func() {
		cl.net.lossRules = slices.DeleteFunc(cl.net.lossRules, func(r *lossRule) bool { return slices.Contains(rules, r) })
		cl.checker.lastFaultChangeAt, cl.networkHealedAt = cl.now, cl.now
		cl.checkStoreReachable()
	})
}

// injectClockJump sets clocks ahead.
func (cl *simCluster) injectClockJump(s *FaultStep, subjectIDs []int) {
	by := s.durationArg("by", 0)
	for _, i := range subjectIDs {
		switch kind, _, _ := strings.Cut(s.Subject, "-"); strings.TrimSuffix(kind, "s") {
		case "server":
			cl.servers[i].clockSkew += by
			cl.servers[i].resumedAt = cl.now // to the server, a clock jump looks like a suspension
		case "agent":
			cl.agents[i].clockSkew += by
		case "controller":
			if i < len(cl.controllers) {
				cl.controllers[i].clockSkew += by
				cl.controllers[i].scheduleDecision()
			}
		}
	}
}

// injectEtcdOutage makes etcd unavailable.
func (cl *simCluster) injectEtcdOutage(s *FaultStep, _ []int) {
	cl.etcd.beginOutage()
	cl.scheduleAfter(s.faultDuration(), cl.etcd.endOutage)
}

// injectLeaderCrash ends the controller that leads, and starts it again later.
func (cl *simCluster) injectLeaderCrash(s *FaultStep, _ []int) {
	if cl.etcd.leader < 0 || !cl.withRollcall {
		return
	}
	c := cl.controllers[cl.etcd.leader]
	c.markDead()
	cl.scheduleAfter(s.faultDuration(), func() {
		if c.dead && !cl.net.nodeOff[c.location] {
			c.startController()
		}
	})
}

// injectMassReconnect breaks the connections of a share of all clients at the same time.
func (cl *simCluster) injectMassReconnect(s *FaultStep, _ []int) {
	share := s.floatArg("share", 1)
	for _, c := range cl.clients {
		if !c.isAgent && c.state == clientOnline && cl.rnd.Float64() < share {
			c.handleConnBroken(c.server, c.stateVersion)
		}
	}
}

// injectFailoverPause pauses failover, as `rollcall pause` does.
func (cl *simCluster) injectFailoverPause(s *FaultStep, _ []int) {
	cl.paused = true
	cl.publishToControllers(putUpdate(record.PauseKey, record.FailoverPause{PausedBy: "somebody"}))
	cl.scheduleAfter(s.faultDuration(), func() {
		cl.paused = false
		cl.publishToControllers(deleteUpdate[record.FailoverPause](record.PauseKey))
	})
}
