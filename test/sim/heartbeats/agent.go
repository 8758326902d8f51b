package heartbeats

import (
	"maps"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// gossipInterval is the time between two memberlist probes. It equals the default of the real agent.
	gossipInterval = 400 * time.Millisecond
	// healthCheckInterval is how often an agent checks its own network, and maxHealthyGossipScore the highest
	// memberlist health score that counts as healthy, both as in package agent. worstGossipScore is
	// memberlist's highest possible score.
	healthCheckInterval   = 200 * time.Millisecond
	maxHealthyGossipScore = 1
	worstGossipScore      = 7
)

// simAgent is a simulated node agent. It probes some servers and nodes, and sends its reports through two
// heartbeat servers. It gossips with other agents to find out whether its own network works.
type simAgent struct {
	simProcess
	name            string
	stallDetector   *report.StallDetector
	reportCollector *report.Collector
	probers         []*serverProber
	nodeWatchers    []*nodeWatcher
	sessions        [2]*simClient

	gossipHealthScore int           // memberlist's health score. 0 is healthy
	lastGossipAt      time.Duration // when gossip last reached another agent
	lastUnhealthyAt   time.Duration // when the agent last considered its own network unhealthy
	healthCheckQueued bool

	bootCount          int
	reportSeq          int // sequence number of the last report
	reportQueued       bool
	latestReport       *agentReport
	lastAckedReportSeq int // sequence number of the newest report that a server has acknowledged
}

// agentReport is a report about everything that an agent observes.
type agentReport struct {
	node           int
	version        reportVersion
	createdAt      time.Duration
	changedServers map[string]bool // servers whose observation has changed since the previous report
	observations   map[record.ObservationKey]record.Observation
	suspicions     map[record.SuspicionKey]record.Suspicion
}

// These are the events of an agent.
const (
	eventAgentGossip = iota
	eventAgentHealthCheck
	eventAgentReport
)

func (cl *simCluster) newAgent(i int) *simAgent {
	a := &simAgent{name: nodeName(i)}
	a.simProcess = simProcess{cluster: cl, networkLocation: i}
	return a
}

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// startAgent starts the agent's simulated process.
func (a *simAgent) startAgent() {
	a.markStarted()
	a.bootCount++
	a.stallDetector = &report.StallDetector{}
	a.reportCollector = report.NewCollector()
	a.gossipHealthScore, a.lastGossipAt, a.lastUnhealthyAt, a.healthCheckQueued = 0, a.cluster.now, -time.Hour, false
	a.reportSeq, a.reportQueued, a.latestReport, a.lastAckedReportSeq = 0, false, nil, 0
	for _, p := range a.probers {
		p.start()
	}
	for _, s := range a.nodeWatchers {
		s.start()
	}
	a.cluster.scheduleAt(a.cluster.now+time.Duration(a.cluster.rnd.Int64N(int64(gossipInterval))), a, eventAgentGossip, int64(a.instanceID))
}

func (a *simAgent) stopAgent() {
	a.markDead()
	a.instanceID++ // makes the agent ignore events that were queued before it stopped
	for _, p := range a.probers {
		p.closeAllConns()
	}
}

func (a *simAgent) handle(kind int, arg int64) {
	if int(arg) != a.instanceID || !a.canRunElseDefer(a, kind, arg) {
		return
	}
	switch kind {
	case eventAgentGossip:
		a.gossipOnce()
		a.cluster.scheduleAt(a.cluster.now+gossipInterval, a, eventAgentGossip, arg)
	case eventAgentHealthCheck:
		a.healthCheckQueued = false
		a.updateOwnHealth()
	case eventAgentReport:
		a.buildAndSendReport()
	}
}

// gossipOnce probes another agent as memberlist does: directly, then through three other agents, then by TCP.
// A failed probe worsens this agent's own health score, because its own network may be the cause.
func (a *simAgent) gossipOnce() {
	cl := a.cluster
	n := len(cl.agents)
	if n < 2 {
		return
	}
	other := func() *simAgent {
		i := cl.rnd.IntN(n - 1)
		if i >= a.networkLocation {
			i++
		}
		return cl.agents[i]
	}
	reaches := func(from, to *simAgent) bool {
		return to.isRunning() && cl.packetArrives(from.networkLocation, to.networkLocation) && cl.packetArrives(to.networkLocation, from.networkLocation)
	}
	target := other()
	if target.dead && cl.now-target.diedAt > 3*time.Second {
		return // memberlist doesn't probe members that it knows to be dead
	}
	if reaches(a, target) {
		a.gossipHealthScore, a.lastGossipAt = max(0, a.gossipHealthScore-1), cl.now
		a.updateOwnHealth()
		return
	}
	asked, answered, ok := 0, 0, false
	for range min(3, n-2) {
		h := other()
		for try := 0; (h == target || h.dead) && try < 32; try++ {
			h = other()
		}
		if h == target || h.dead {
			continue
		}
		asked++
		if !reaches(a, h) {
			continue
		}
		answered++
		a.lastGossipAt = cl.now
		ok = ok || reaches(h, target)
	}
	ok = ok || reaches(a, target) // memberlist also tries TCP
	switch {
	case ok:
		a.gossipHealthScore = max(0, a.gossipHealthScore-1)
	case asked > 0:
		a.gossipHealthScore = min(worstGossipScore, a.gossipHealthScore+asked-answered)
	default:
		a.gossipHealthScore = min(worstGossipScore, a.gossipHealthScore+1)
	}
	a.updateOwnHealth()
}

// onStallDetected is called when the agent notices that it had no CPU time.
func (a *simAgent) onStallDetected() {
	if !a.healthCheckQueued {
		a.healthCheckQueued = true
		a.cluster.scheduleAt(a.cluster.now+time.Duration(a.cluster.rnd.Int64N(int64(healthCheckInterval))), a, eventAgentHealthCheck, int64(a.instanceID))
	}
}

func (a *simAgent) updateOwnHealth() {
	cl := a.cluster
	if isolated := len(cl.agents) > 2 && cl.now-a.lastGossipAt > 5*time.Second; a.gossipHealthScore > maxHealthyGossipScore || isolated {
		a.lastUnhealthyAt = cl.now
	}
	networkPenalty := 0
	if cl.now-a.lastUnhealthyAt < report.UnreliableAfterStall {
		networkPenalty = 1
	}
	a.reportCollector.SetObserverHealthScore(max(networkPenalty, a.stallDetector.RecentStallPenalty(a.clock())))
	a.reportCollector.SetGossipHealthScore(networkPenalty)
	a.scheduleReport()
}

// scheduleReport schedules a new report if the agent's observations have changed since the last report.
func (a *simAgent) scheduleReport() {
	select {
	case <-a.reportCollector.Changed():
	default:
		return
	}
	if !a.reportQueued {
		a.reportQueued = true
		a.cluster.scheduleAt(a.cluster.now+report.ChangeCoalesceDelay, a, eventAgentReport, int64(a.instanceID))
	}
}

func (a *simAgent) buildAndSendReport() {
	a.reportQueued = false
	a.reportSeq++
	var all wire.AgentReport
	changedServers, _ := a.reportCollector.TakeReport(&all)
	r := &agentReport{
		node: a.networkLocation, version: reportVersion{a.bootCount, a.reportSeq}, createdAt: a.cluster.now, changedServers: changedServers,
		observations: map[record.ObservationKey]record.Observation{}, suspicions: map[record.SuspicionKey]record.Suspicion{},
	}
	zone, boot, seq := zoneName(a.cluster.net.zoneOf(a.networkLocation)), int64(a.bootCount), int64(a.reportSeq)
	for server, o := range all.Observations {
		r.observations[record.ObservationKey{Pod: server, Observer: a.name}] = record.Observation{
			Observation: o, Node: a.name, Zone: zone, ObserverBootTime: boot, Seq: seq, ObserverUnhealthyScore: all.UnhealthyScore,
		}
	}
	for node, s := range all.NodeSuspicions {
		r.suspicions[record.SuspicionKey{Node: node, Reporter: a.name}] = record.Suspicion{
			Suspicion: s, Zone: zone, ReporterBootTime: boot, Seq: seq, ReporterUnhealthyScore: all.GossipUnhealthyScore,
		}
	}
	if a.latestReport != nil && a.lastAckedReportSeq < a.latestReport.version.seq {
		maps.Copy(r.changedServers, a.latestReport.changedServers)
	}
	a.latestReport = r
	for sessionIndex := range a.sessions {
		a.sendReport(sessionIndex, r, false)
	}
}

// onSessionConnected resends the agent's latest report after one of its two sessions has connected to a new
// server.
func (a *simAgent) onSessionConnected(sessionIndex int) {
	if a.latestReport != nil {
		a.sendReport(sessionIndex, a.latestReport, true)
	}
}

// sendReport sends a report through one of the agent's sessions, and retries until a server acknowledges that
// report or a newer one. If resend is true, the report is sent even if another server has already
// acknowledged it.
func (a *simAgent) sendReport(sessionIndex int, r *agentReport, resend bool) {
	c, other := a.sessions[sessionIndex], a.sessions[1-sessionIndex]
	instance := a.instanceID
	stale := func() bool {
		return a.instanceID != instance || a.latestReport != r || a.lastAckedReportSeq >= r.version.seq && !resend
	}
	if c.state != clientOnline || stale() {
		return // onSessionConnected sends the report later
	}
	if wait := report.ReportToAffectedServerDelay - (a.cluster.now - r.createdAt); wait > 0 && !resend &&
		r.changedServers[serverName(int(c.serverIndex))] && other.state == clientOnline && other.serverIndex != c.serverIndex {
		a.cluster.scheduleAfter(wait, func() { a.sendReport(sessionIndex, r, false) })
		return
	}
	s, version := a.cluster.servers[c.serverIndex], c.stateVersion
	acked := false
	a.cluster.sendTCP(a.networkLocation, s.networkLocation, func() bool { return c.stateVersion == version }, func() {
		s.handleReport(r, c, version, func() { acked, a.lastAckedReportSeq = true, max(a.lastAckedReportSeq, r.version.seq) })
	})
	a.cluster.scheduleAfter(report.SendTimeout+time.Duration(a.cluster.rnd.Int64N(int64(report.MaxRetryBackoff))), func() {
		if !acked && c.stateVersion == version && !stale() {
			a.sendReport(sessionIndex, r, resend)
		}
	})
}

// handleReport receives an agent's report. The server writes it to etcd, and then acknowledges it.
func (s *simServer) handleReport(r *agentReport, c *simClient, version uint32, acked func()) {
	if c.stateVersion != version || s.instanceID != c.connectedServerInstance {
		return
	}
	if !s.isResponsive() {
		s.deferUntilResponsive(func() { s.handleReport(r, c, version, acked) })
		return
	}
	c.lastHeartbeatAt = s.cluster.now
	instance := s.instanceID
	s.processPacket(pingCPUTime, func() bool { return c.stateVersion == version }, func() {
		s.cluster.etcd.write(s.networkLocation, func() bool { return s.instanceID == instance }, func() {
			if e := s.cluster.etcd; r.version.isNewerThan(e.reportVersionsByAgent[r.node]) {
				e.reportVersionsByAgent[r.node] = r.version
				s.cluster.publishToControllers(core.ObservationUpdate{Put: r.observations})
				s.cluster.publishToControllers(core.SuspicionUpdate{Put: r.suspicions})
			}
			s.cluster.sendTCP(s.networkLocation, c.networkLocation, func() bool { return c.stateVersion == version }, acked)
		})
	})
}

// rankServer returns how suitable a server is for one of the agent's sessions. 0 is best.
func (a *simAgent) rankServer(server, sessionIndex int) int {
	s, other := a.cluster.servers[server], ""
	if o := a.sessions[1-sessionIndex]; o.state == clientOnline {
		other = serverName(int(o.serverIndex))
	} else if o.state == clientDialling && len(o.triedServers) > 0 {
		other = serverName(int(o.lastDialedServer()))
	}
	return report.RankEndpoint(report.ServerEndpoint{Server: s.name, IsOnLocalNode: s.networkLocation == a.networkLocation},
		other, a.reportCollector.IsServerUnhealthy)
}
