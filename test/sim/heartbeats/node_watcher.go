package heartbeats

import (
	"time"

	"github.com/rollcall-dev/rollcall/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// pingTimeout is how long gossip waits for the answer to a ping.
const pingTimeout = gossipInterval * 3 / 8

// nodeWatcher observes one node for an agent. The agent's real rules decide when to ping the node and what to
// report. Only pings and connections are simulated.
type nodeWatcher struct {
	agent *simAgent
	node  int
	*suspicion.NodeTracker

	nextWakeup        time.Time // when the agent should wake up for this node
	scheduledWakeupAt time.Time // time of the wakeup event in the queue, or zero if there is none
	timerGeneration   int64     // changes with scheduledWakeupAt, so that outdated events can be ignored
}

func (s *nodeWatcher) start() {
	rnd := s.agent.cluster.rnd
	first, jitter := time.Duration(rnd.Int64N(int64(suspicion.PingInterval))), time.Duration(rnd.Int64N(int64(suspicion.PortCheckInterval/4)))
	s.NodeTracker, s.scheduledWakeupAt = suspicion.NewNodeTracker(s.agent.clock().Add(first), jitter), time.Time{}
	s.scheduleWakeup()
}

// These are the events of a nodeWatcher.
const (
	eventWatcherWake = iota
	eventPingAnswered
	eventPingTimeout
	eventDialResult // first of several event kinds: the suspicion.DialResult is added to this value
)

// handle imitates one iteration of the loop of the agent's peerWatcher. arg is when the ping or the dial began.
func (s *nodeWatcher) handle(kind int, arg int64) {
	if kind == eventWatcherWake && arg != s.timerGeneration || !s.agent.canRunElseDefer(s, kind, arg) {
		return
	}
	now := s.agent.clock()
	if s.agent.stallDetector.CheckForStall(s.nextWakeup, now) {
		for _, o := range s.agent.nodeWatchers {
			o.RecordProcessStall(now)
		}
		s.agent.onStallDetected()
	}
	sent := epoch.Add(time.Duration(arg))
	switch kind {
	case eventWatcherWake:
		s.scheduledWakeupAt = time.Time{}
	case eventPingAnswered, eventPingTimeout:
		s.RecordPingResult(kind == eventPingAnswered, sent, now)
	default:
		for v := range suspicion.NumDialPorts { // the simulated network treats all ports alike, so one result applies to each of them
			s.RecordDialResult(v, suspicion.DialResult(kind-eventDialResult), sent, now)
		}
	}
	ping, dial := s.NextPingAndDialTimes()
	if !ping.After(now) {
		s.RecordPingSent(now)
		s.ping(now)
	}
	if !dial.IsZero() && !dial.After(now) {
		s.RecordDialStarted(now)
		s.dial(now)
	}
	if v, ok := s.Suspicion(); ok {
		s.agent.reportCollector.SetSuspicion(nodeName(s.node), v)
		s.agent.scheduleReport()
	}
	s.scheduleWakeup()
}

// scheduleWakeup adds an event for the next ping or connection.
func (s *nodeWatcher) scheduleWakeup() {
	s.nextWakeup = timing.Earliest(s.NextPingAndDialTimes())
	if s.nextWakeup.Equal(s.scheduledWakeupAt) {
		return
	}
	s.timerGeneration++
	s.scheduledWakeupAt = s.nextWakeup
	s.agent.cluster.scheduleAt(s.agent.cluster.now+s.nextWakeup.Sub(s.agent.clock()), s, eventWatcherWake, s.timerGeneration)
}

func (s *nodeWatcher) ping(now time.Time) {
	cl, to := s.agent.cluster, s.agent.cluster.agents[s.node]
	sent := int64(now.Sub(epoch))
	if to.isRunning() && cl.packetArrives(s.agent.networkLocation, to.networkLocation) && cl.packetArrives(to.networkLocation, s.agent.networkLocation) {
		cl.scheduleAt(cl.now+2*cl.packetLatency(s.agent.networkLocation, to.networkLocation), s, eventPingAnswered, sent)
		return
	}
	cl.scheduleAt(cl.now+pingTimeout, s, eventPingTimeout, sent)
}

func (s *nodeWatcher) dial(now time.Time) {
	cl, sent := s.agent.cluster, int64(now.Sub(epoch))
	if cl.packetArrives(s.agent.networkLocation, s.node) && cl.packetArrives(s.node, s.agent.networkLocation) {
		cl.scheduleAt(cl.now+2*cl.packetLatency(s.agent.networkLocation, s.node), s, eventDialResult+int(suspicion.DialAccepted), sent)
		return
	}
	cl.scheduleAt(cl.now+suspicion.DialTimeout, s, eventDialResult+int(suspicion.DialNoAnswer), sent)
}
