package heartbeats

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// injectServerFault calls begin on each target server, and calls end when the fault's duration is over. It
// doesn't call end for a server that has restarted in the meantime.
func (cl *simCluster) injectServerFault(s *FaultStep, targetIDs []int, begin, end func(*simServer)) {
	for _, i := range targetIDs {
		sv := cl.servers[i]
		if sv.dead {
			continue
		}
		instance := sv.instanceID
		f := cl.checker.beginFault(kindServer, i, s.mustBeDetected())
		begin(sv)
		cl.scheduleAfter(s.faultDuration(), func() {
			cl.checker.endFault(f)
			if sv.instanceID == instance {
				end(sv)
			}
		})
	}
}

// injectSIGSTOP suspends the process, as SIGSTOP does. Its kernel still acknowledges packets.
func (cl *simCluster) injectSIGSTOP(s *FaultStep, targetIDs []int) {
	cl.injectServerFault(s, targetIDs, func(sv *simServer) { sv.suspend() }, func(sv *simServer) {
		sv.resumedAt = cl.now
		sv.resume()
		sv.scheduleRecordWrite()
	})
}

// injectHang blocks the goroutines that answer clients. The server's other goroutines keep its record in etcd
// alive.
func (cl *simCluster) injectHang(s *FaultStep, targetIDs []int) {
	cl.injectServerFault(s, targetIDs, func(sv *simServer) { sv.hung = true }, func(sv *simServer) {
		sv.resumedAt = cl.now
		sv.endHang()
	})
}

// injectSlowAnswers delays every answer.
func (cl *simCluster) injectSlowAnswers(s *FaultStep, targetIDs []int) {
	by := s.durationArg("by", 0)
	cl.injectServerFault(s, targetIDs, func(sv *simServer) { sv.answerDelay = by }, func(sv *simServer) { sv.answerDelay = 0 })
}

// injectCPULoad multiplies the CPU time that the target servers need for each packet. The extra load survives
// a restart of the server.
func (cl *simCluster) injectCPULoad(s *FaultStep, targetIDs []int) {
	for _, i := range targetIDs {
		sv := cl.servers[i]
		f := cl.checker.beginFault(kindServer, i, s.mustBeDetected())
		sv.cpuTimeMultiplier = s.floatArg("factor", 1)
		cl.scheduleAfter(s.faultDuration(), func() {
			cl.checker.endFault(f)
			sv.cpuTimeMultiplier = 1
		})
	}
}

// injectCrash ends the process. The kubelet starts it again.
func (cl *simCluster) injectCrash(s *FaultStep, targetIDs []int) {
	for _, i := range targetIDs {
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
func (cl *simCluster) injectPodRestart(s *FaultStep, targetIDs []int) {
	for _, i := range targetIDs {
		cl.replacePod(i, s.durationArg("down", 0))
	}
}

// injectRollout replaces one pod after the other.
func (cl *simCluster) injectRollout(s *FaultStep, targetIDs []int) {
	for n, i := range targetIDs {
		cl.scheduleAfter(time.Duration(n)*s.durationArg("every", 0), func() { cl.replacePod(i, s.durationArg("down", 0)) })
	}
}

// replacePod deletes the pod of server i, and creates a new pod after the downtime down. This is a graceful
// shutdown: the server removes its record from etcd, and sends its clients the list of the other servers.
func (cl *simCluster) replacePod(i int, down time.Duration) {
	sv := cl.servers[i]
	if sv.dead {
		return
	}
	f := cl.checker.beginFault(kindServer, i, false)
	cl.api.terminatePod(i)
	cl.etcd.write(sv.networkLocation, nil, func() {
		if l := &cl.etcd.leases[i]; l.isActive {
			cl.serverList.stale = true
			cl.etcd.expireLease(i)
		}
	})
	cl.scheduleAfter(50*time.Millisecond, func() {
		if !sv.dead { // the server may have crashed in the meantime
			for _, c := range sv.sessions {
				c.knownServers = cl.serverList.list(cl)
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

// injectCPUStarvation simulates CPU throttling: in each period, the target processes run only for a short
// time.
func (cl *simCluster) injectCPUStarvation(s *FaultStep, targetIDs []int) {
	run, period := s.durationArg("run", 0), s.durationArg("period", 0)
	if period-run > time.Second/2 { // stalls this long count as an optional fault: Rollcall may report them, but doesn't have to
		var servers []int
		for _, sv := range cl.servers {
			for _, i := range targetIDs {
				if slices.Contains(cl.processesToStarve(s, i), &sv.simProcess) {
					servers = append(servers, sv.id)
				}
			}
		}
		nothing := func(*simServer) {}
		cl.injectServerFault(&FaultStep{Args: map[string]string{"for": s.Args["for"], "expect": "no"}}, servers, nothing, nothing)
	}
	end := cl.now + s.faultDuration()
	for _, i := range targetIDs {
		var turn func()
		turn = func() {
			if cl.now >= end {
				return
			}
			for _, p := range cl.processesToStarve(s, i) {
				p.stallFor(period - run)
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
	case strings.HasPrefix(s.TargetName, "server"):
		return []*simProcess{&cl.servers[i].simProcess}
	case strings.HasPrefix(s.TargetName, "agent"):
		return []*simProcess{&cl.agents[i].simProcess}
	}
	return cl.processesOnNode(i)
}

func (cl *simCluster) processesOnNode(node int) []*simProcess {
	var l []*simProcess
	for _, s := range cl.servers {
		if s.networkLocation == node {
			l = append(l, &s.simProcess)
		}
	}
	l = append(l, &cl.agents[node].simProcess)
	for _, c := range cl.controllers {
		if c.networkLocation == node {
			l = append(l, &c.simProcess)
		}
	}
	return l
}

// injectCPUBursts stalls all processes on a node, at random times and for random durations. The argument
// "every" is the mean time between two bursts, and "last" the longest duration.
func (cl *simCluster) injectCPUBursts(s *FaultStep, targetIDs []int) {
	every, last := float64(s.durationArg("every", 0)), int64(s.durationArg("last", 0))
	end := cl.now + s.faultDuration()
	for _, i := range targetIDs {
		var burst func()
		burst = func() {
			if cl.now >= end {
				return
			}
			for _, p := range cl.processesOnNode(i) {
				p.stallFor(time.Duration(cl.rnd.Int64N(last)))
			}
			cl.checker.lastFaultChangeAt = cl.now // each burst is a separate fault
			cl.scheduleAfter(time.Duration(cl.rnd.ExpFloat64()*every), burst)
		}
		cl.scheduleAfter(time.Duration(cl.rnd.ExpFloat64()*every), burst)
	}
}

// injectAgentStall gives agents no CPU time.
func (cl *simCluster) injectAgentStall(s *FaultStep, targetIDs []int) {
	for _, i := range targetIDs {
		cl.agents[i].stallFor(s.durationArg("for", time.Second))
	}
}

// injectNodePowerOff switches nodes off.
func (cl *simCluster) injectNodePowerOff(s *FaultStep, targetIDs []int) {
	for _, i := range targetIDs {
		if cl.net.isNodePoweredOff[i] {
			continue
		}
		faults := []*injectedFault{cl.checker.beginFault(kindNode, i, s.mustBeDetected())}
		cl.net.isNodePoweredOff[i] = true
		cl.net.poweredOffNodeCount++
		for _, sv := range cl.servers {
			if sv.networkLocation == i && !sv.dead {
				faults = append(faults, cl.checker.beginFault(kindServer, sv.id, s.mustBeDetected()))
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
			if c.networkLocation == i {
				c.markDead()
			}
		}
		cl.scheduleAfter(s.faultDuration(), func() { cl.powerOn(i, faults) })
	}
}

func (cl *simCluster) powerOn(node int, faults []*injectedFault) {
	cl.net.isNodePoweredOff[node] = false
	cl.net.poweredOffNodeCount--
	for _, f := range faults {
		cl.checker.endFault(f)
	}
	for _, sv := range cl.servers {
		if sv.networkLocation == node && sv.dead {
			sv.startServer()
		}
	}
	a := cl.agents[node]
	a.startAgent()
	for _, c := range a.sessions {
		c.disconnectedAt = cl.now
		c.triedServers, c.failedDialRounds = c.triedServers[:0], 0
		c.dialNextServer()
	}
	for _, c := range cl.controllers {
		if c.networkLocation == node && c.dead {
			c.startController()
		}
	}
}

// injectPacketLoss drops all packets, or a fraction of them, between two sets of network locations.
func (cl *simCluster) injectPacketLoss(s *FaultStep, _ []int) {
	from, _ := parseLocations(s.Args["from"], &cl.cfg) // FaultStep.validate has already reported errors
	to, _ := parseLocations(s.Args["to"], &cl.cfg)
	share := s.floatArg("share", 1)
	rules := []*packetLossRule{{from, to, share}}
	if s.Args["oneway"] == "" && s.Args["from"] != s.Args["to"] {
		rules = append(rules, &packetLossRule{to, from, share})
	}
	cl.net.lossRules = append(cl.net.lossRules, rules...)
	cl.checkStoreReachable()
	cl.scheduleAfter(s.faultDuration(), func() {
		cl.net.lossRules = slices.DeleteFunc(cl.net.lossRules, func(r *packetLossRule) bool { return slices.Contains(rules, r) })
		cl.checker.lastFaultChangeAt, cl.networkHealedAt = cl.now, cl.now
		cl.checkStoreReachable()
	})
}

// injectClockJump sets clocks ahead.
func (cl *simCluster) injectClockJump(s *FaultStep, targetIDs []int) {
	by := s.durationArg("by", 0)
	for _, i := range targetIDs {
		switch kind, _, _ := strings.Cut(s.TargetName, "-"); strings.TrimSuffix(kind, "s") {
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
	if cl.etcd.leaderControllerID < 0 {
		return
	}
	c := cl.controllers[cl.etcd.leaderControllerID]
	c.markDead()
	cl.scheduleAfter(s.faultDuration(), func() {
		if c.dead && !cl.net.isNodePoweredOff[c.networkLocation] {
			c.startController()
		}
	})
}

// injectMassReconnect breaks the connections of a random fraction of the clients, all at the same time.
func (cl *simCluster) injectMassReconnect(s *FaultStep, _ []int) {
	share := s.floatArg("share", 1)
	for _, c := range cl.clients {
		if !c.isAgent && c.state == clientOnline && cl.rnd.Float64() < share {
			c.handleConnBroken(c.serverIndex, c.stateVersion)
		}
	}
}

// injectFailoverPause pauses failover, as `rollcall pause` does.
func (cl *simCluster) injectFailoverPause(s *FaultStep, _ []int) {
	cl.isFailoverPaused = true
	cl.publishToControllers(putUpdate(record.PauseKey, record.FailoverPause{PausedBy: "somebody"}))
	cl.scheduleAfter(s.faultDuration(), func() {
		cl.isFailoverPaused = false
		cl.publishToControllers(deleteUpdate[record.FailoverPause](record.PauseKey))
	})
}
