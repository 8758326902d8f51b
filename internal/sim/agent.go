package sim

import (
	"maps"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// gossipInterval is the time between two probes of memberlist, by the agent's default.
	gossipInterval = 400 * time.Millisecond
	// healthCheckInterval is how often an agent checks its own network, and maxHealthyGossipScore the highest
	// memberlist health score that counts as healthy, both as in package agent. worstGossipScore is
	// memberlist's highest possible score.
	healthCheckInterval   = 200 * time.Millisecond
	maxHealthyGossipScore = 1
	worstGossipScore      = 7
)

// simAgent observes some servers and nodes, and reports on them through two heartbeat servers. It gossips to
// find out whether its own network works.
type simAgent struct {
	simProcess
	name          string
	pauseDetector *pausedetector.Detector
	collector     *report.Collector
	probers       []*serverProber
	nodeWatchers  []*nodeWatcher
	sessions      [2]*simClient

	healthScore       int           // memberlist's health score. 0 is healthy
	lastGossipAt      time.Duration // when gossip last reached another agent
	lastUnhealthyAt   time.Duration // when the network of the agent was last bad
	healthCheckQueued bool

	bootCount    int
	reportSeq    int // sequence number of the last report
	reportQueued bool
	latestReport *agentReport
	ackedSeq     int // sequence number of the newest report that a server has acknowledged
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
	a.simProcess = simProcess{cluster: cl, location: i}
	return a
}

func nodeName(i int) string { return "node-" + strconv.Itoa(i) }

// startAgent starts the agent's simulated process.
func (a *simAgent) startAgent() {
	a.markStarted()
	a.bootCount++
	a.pauseDetector = &pausedetector.Detector{}
	a.collector = report.NewCollector()
	a.healthScore, a.lastGossipAt, a.lastUnhealthyAt, a.healthCheckQueued = 0, a.cluster.now, -time.Hour, false
	a.reportSeq, a.reportQueued, a.latestReport, a.ackedSeq = 0, false, nil, 0
	for _, p := range a.probers {
		p.start()
	}
	for _, s := range a.nodeWatchers {
		s.start()
	}
	a.cluster.scheduleAt(a.cluster.now+time.Duration(a.cluster.rnd.Int64N(int64(gossipInterval))), a, eventAgentGossip, int64(a.instance))
}

func (a *simAgent) stopAgent() {
	a.markDead()
	a.instance++ // makes the agent ignore events that were queued before it stopped
	for _, p := range a.probers {
		p.closeAll()
	}
}

func (a *simAgent) handle(kind int, arg int64) {
	if int(arg) != a.instance || !a.runOrDefer(a, kind, arg) {
		return
	}
	switch kind {
	case eventAgentGossip:
		a.gossipOnce()
		a.cluster.scheduleAt(a.cluster.now+gossipInterval, a, eventAgentGossip, arg)
	case eventAgentHealthCheck:
		a.healthCheckQueued = false
		a.checkHealth()
	case eventAgentReport:
		a.buildAndSendReport()
	}
}

// gossipOnce probes another agent as memberlist does: directly, through three others, and by TCP. Failures
// raise the health score, because the agent's own network may be the reason.
func (a *simAgent) gossipOnce() {
	cl := a.cluster
	n := len(cl.agents)
	if n < 2 {
		return
	}
	other := func() *simAgent {
		i := cl.rnd.IntN(n - 1)
		if i >= a.location {
			i++
		}
		return cl.agents[i]
	}
	reaches := func(from, to *simAgent) bool {
		return to.isRunning() && cl.packetArrives(from.location, to.location) && cl.packetArrives(to.location, from.location)
	}
	target := other()
	if target.dead && cl.now-target.diedAt > 3*time.Second {
		return // memberlist doesn't probe members that it knows to be dead
	}
	if reaches(a, target) {
		a.healthScore, a.lastGossipAt = max(0, a.healthScore-1), cl.now
		a.checkHealth()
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
		a.healthScore = max(0, a.healthScore-1)
	case asked > 0:
		a.healthScore = min(worstGossipScore, a.healthScore+asked-answered)
	default:
		a.healthScore = min(worstGossipScore, a.healthScore+1)
	}
	a.checkHealth()
}

// onPauseDetected is called when the agent notices that it had no CPU time.
func (a *simAgent) onPauseDetected() {
	if !a.healthCheckQueued {
		a.healthCheckQueued = true
		a.cluster.scheduleAt(a.cluster.now+time.Duration(a.cluster.rnd.Int64N(int64(healthCheckInterval))), a, eventAgentHealthCheck, int64(a.instance))
	}
}

func (a *simAgent) checkHealth() {
	cl := a.cluster
	if isolated := len(cl.agents) > 2 && cl.now-a.lastGossipAt > 5*time.Second; a.healthScore > maxHealthyGossipScore || isolated {
		a.lastUnhealthyAt = cl.now
	}
	networkPenalty := 0
	if cl.now-a.lastUnhealthyAt < pausedetector.DistrustPeriod {
		networkPenalty = 1
	}
	a.collector.SetHealth(max(networkPenalty, a.pauseDetector.HealthPenalty(a.clock())))
	a.collector.SetGossipHealth(networkPenalty)
	a.scheduleReport()
}

// scheduleReport makes a new report soon if the collector has changes.
func (a *simAgent) scheduleReport() {
	select {
	case <-a.collector.Changed():
	default:
		return
	}
	if !a.reportQueued {
		a.reportQueued = true
		a.cluster.scheduleAt(a.cluster.now+report.CoalesceDelay, a, eventAgentReport, int64(a.instance))
	}
}

func (a *simAgent) buildAndSendReport() {
	a.reportQueued = false
	a.reportSeq++
	var all wire.AgentReport
	changedServers, _ := a.collector.TakeReport(&all)
	r := &agentReport{
		node: a.location, version: reportVersion{a.bootCount, a.reportSeq}, createdAt: a.cluster.now, changedServers: changedServers,
		observations: map[record.ObservationKey]record.Observation{}, suspicions: map[record.SuspicionKey]record.Suspicion{},
	}
	zone, boot, seq := zoneName(a.cluster.net.zoneOf(a.location)), int64(a.bootCount), int64(a.reportSeq)
	for server, o := range all.Observations {
		r.observations[record.ObservationKey{Server: server, Observer: a.name}] = record.Observation{
			Observation: o, Node: a.name, Zone: zone, BootTime: boot, Seq: seq, HealthPenalty: all.HealthPenalty,
		}
	}
	for node, s := range all.Suspicions {
		r.suspicions[record.SuspicionKey{Node: node, Reporter: a.name}] = record.Suspicion{
			Suspicion: s, Zone: zone, BootTime: boot, Seq: seq, HealthPenalty: all.GossipHealthPenalty,
		}
	}
	if a.latestReport != nil && a.ackedSeq < a.latestReport.version.seq {
		maps.Copy(r.changedServers, a.latestReport.changedServers)
	}
	a.latestReport = r
	for sessionIndex := range a.sessions {
		a.sendReport(sessionIndex, r, false)
	}
}

// onSessionConnected is called when a session has a new server. It sends the latest report again.
func (a *simAgent) onSessionConnected(sessionIndex int) {
	if a.latestReport != nil {
		a.sendReport(sessionIndex, a.latestReport, true)
	}
}

// sendReport sends a report through one session, until a server has acknowledged it or a newer one. With
// resend, it sends the report even if another server has acknowledged it.
func (a *simAgent) sendReport(sessionIndex int, r *agentReport, resend bool) {
	c, other := a.sessions[sessionIndex], a.sessions[1-sessionIndex]
	instance := a.instance
	stale := func() bool {
		return a.instance != instance || a.latestReport != r || a.ackedSeq >= r.version.seq && !resend
	}
	if c.state != clientOnline || stale() {
		return // onSessionConnected sends the report later
	}
	if wait := report.SameServerDelay - (a.cluster.now - r.createdAt); wait > 0 && !resend && r.changedServers[serverName(int(c.server))] && other.state == clientOnline && other.server != c.server {
		a.cluster.scheduleAfter(wait, func() { a.sendReport(sessionIndex, r, false) })
		return
	}
	s, version := a.cluster.servers[c.server], c.stateVersion
	acked := false
	a.cluster.sendTCP(a.location, s.location, func() bool { return c.stateVersion == version }, func() {
		s.handleReport(r, c, version, func() { acked, a.ackedSeq = true, max(a.ackedSeq, r.version.seq) })
	})
	a.cluster.scheduleAfter(report.SendTimeout+time.Duration(a.cluster.rnd.Int64N(int64(report.MaxRetryBackoff))), func() {
		if !acked && c.stateVersion == version && !stale() {
			a.sendReport(sessionIndex, r, resend)
		}
	})
}

// handleReport receives an agent's report. The server writes it to etcd, and then acknowledges it.
func (s *simServer) handleReport(r *agentReport, c *simClient, version uint32, acked func()) {
	if c.stateVersion != version || s.instance != c.connectedInstance {
		return
	}
	if !s.isResponsive() {
		s.deferUntilResponsive(func() { s.handleReport(r, c, version, acked) })
		return
	}
	c.lastHeartbeatAt = s.cluster.now
	instance := s.instance
	s.processPacket(costPing, func() bool { return c.stateVersion == version }, func() {
		s.cluster.etcd.write(s.location, func() bool { return s.instance == instance }, func() {
			if e := s.cluster.etcd; r.version.isNewerThan(e.reportVersions[r.node]) {
				e.reportVersions[r.node] = r.version
				s.cluster.publishToControllers(core.ObservationUpdate{Put: r.observations})
				s.cluster.publishToControllers(core.SuspicionUpdate{Put: r.suspicions})
			}
			s.cluster.sendTCP(s.location, c.location, func() bool { return c.stateVersion == version }, acked)
		})
	})
}

// rankServer returns how suitable a server is for one of the agent's sessions. 0 is best.
func (a *simAgent) rankServer(server, sessionIndex int) int {
	s, other := a.cluster.servers[server], ""
	if o := a.sessions[1-sessionIndex]; o.state == clientOnline {
		other = serverName(int(o.server))
	} else if o.state == clientDialling && len(o.triedServers) > 0 {
		other = serverName(int(o.lastDialedServer()))
	}
	return report.RankEndpoint(report.ServerEndpoint{Server: s.name, IsOnLocalNode: s.location == a.location}, other, a.collector.IsUnhealthy)
}
