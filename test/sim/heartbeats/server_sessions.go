package heartbeats

import (
	"slices"
	"time"
)

// maxConnectsPerSecond is how many clients can connect per second, and in one burst. It is the default of the flag
// --connect-rate.
const maxConnectsPerSecond = 2000

// connack is the answer to a client that connects.
type connack struct {
	refused    bool
	retryAfter time.Duration // how long the client must wait before it retries, or 0 if it should use another server
	redirectTo int           // index of the server to use instead, or -1 if the client may choose
}

// handleConnect receives a CONNECT.
func (s *simServer) handleConnect(c *simClient, version uint32) {
	if !s.isResponsive() {
		instance := s.instanceID
		s.deferUntilResponsive(func() {
			if s.instanceID == instance {
				s.handleConnect(c, version)
			}
		})
		return
	}
	var a connack
	if to, all := s.drain.RedirectTarget(); all && !s.drain.Stranded(s.cluster.unskewedTime(), c.sessionKey(), c.sessionLease()) {
		a = connack{refused: true, redirectTo: s.cluster.serverIndexOfTarget(to)}
	} else if wait := s.drain.RetryAfter(s.cluster.rnd.Float64()); wait > 0 {
		a = connack{refused: true, retryAfter: wait}
	} else if wait, ok := s.connectLimiter.Admit(epoch.Add(s.cluster.now), false); !ok {
		a = connack{refused: true, retryAfter: wait}
	} else if s.sessionCount >= s.cluster.cfg.MaxClientsPerServer+s.cluster.cfg.MaxClientsPerServer/4 {
		a = connack{refused: true, retryAfter: 5 * time.Second}
	} else if c.stateVersion != version || c.state != clientDialling {
		return // the client has given up
	} else {
		s.attachSession(c)
	}
	s.processPacket(connectCPUTime, func() bool { return c.stateVersion == version }, func() { c.sendConnack(s, version, a) })
}

// attachSession gives a client a session, and records that in etcd.
func (s *simServer) attachSession(c *simClient) {
	if c.sessionServerInstance == s.instanceID && c.indexInServerSessions >= 0 {
		c.lastHeartbeatAt = s.cluster.now
	} else {
		c.detachSession()
		c.sessionServerInstance, c.indexInServerSessions, c.lastHeartbeatAt = s.instanceID, int32(len(s.sessions)), s.cluster.now
		s.sessions = append(s.sessions, c)
		if !slices.Contains(c.countedByServerInstances, s.instanceID) {
			c.countedByServerInstances = append(c.countedByServerInstances, s.instanceID)
			s.sessionCount++
		}
		s.scheduleRecordWrite()
		if !c.isAgent {
			s.cluster.checker.trackPeakLoad(s)
		}
	}
	c.connectCount++
	connectCount, instance, why := c.connectCount, s.instanceID, c.disconnectReason
	s.scheduleExpiry(c.lastHeartbeatAt+c.cfg.leaseDuration, c)
	s.cluster.etcd.write(s.networkLocation, func() bool { return s.instanceID == instance }, func() { s.onSessionRecorded(c, connectCount, instance, why) })
}

// onSessionRecorded is called when etcd has the record of a session.
func (s *simServer) onSessionRecorded(c *simClient, connectCount int32, instance int, why disconnectReason) {
	if c.connectCount != connectCount { // the client has connected again since
		if s.instanceID == instance { // if the server has restarted, it no longer counts this session
			s.onSessionTakenOver(c)
		}
		return
	}
	prevOwner := c.serverInstanceInEtcd
	c.serverInstanceInEtcd = instance
	s.cluster.clientsByInstance[prevOwner]--
	s.cluster.clientsByInstance[instance]++
	if c.offline {
		c.offline = false
	} else if prevOwner != 0 && prevOwner != instance {
		from := s.cluster.incarnationsByInstance[prevOwner]
		t := s.takeoversByPreviousServer[from]
		if c.isAgent && why == disconnectAckTimeout {
			why = disconnectConnBroken // don't count the timeout twice: the agent has already reported the slow server through its probes
		}
		switch why {
		case disconnectRedirected:
			t.Redirected++
		case disconnectAckTimeout:
			t.TimedOut++
		case disconnectConnBroken:
			t.ConnectionLost++
		default:
			t.Severed++
		}
		s.takeoversByPreviousServer[from] = t
		s.scheduleRecordWrite()
		if old := s.cluster.runningServerOfInstance(prevOwner); old != nil {
			old.onSessionTakenOver(c)
		}
	}
	if c.isAgent {
		s.cluster.etcd.putAgentSession(int(c.node), int(c.sessionIndex), instance, false)
	}
}

// onSessionTakenOver is called when another server has taken over a session. This server learns of it through
// its etcd watch.
func (s *simServer) onSessionTakenOver(c *simClient) {
	instance := s.instanceID
	s.cluster.scheduleAfter(time.Millisecond, func() {
		if s.instanceID != instance || c.sessionServerInstance == instance || !s.canRunElseDefer(funcHandler(func() { s.onSessionTakenOver(c) }), 0, 0) { // the client may have returned to this server
			return
		}
		s.removeFromSessionCount(c)
	})
}

// removeFromSessionCount stops counting the session of a client.
func (s *simServer) removeFromSessionCount(c *simClient) {
	if i := slices.Index(c.countedByServerInstances, s.instanceID); i >= 0 {
		c.countedByServerInstances = slices.Delete(c.countedByServerInstances, i, i+1)
		s.sessionCount--
		s.scheduleRecordWrite()
	}
}

// scheduleExpiry adds an event that checks whether a client was silent for too long.
func (s *simServer) scheduleExpiry(at time.Duration, c *simClient) {
	s.cluster.scheduleAt(at, s, eventServerExpireSession, int64(c.id)|int64(c.connectCount)<<32)
}

// expireSession marks a client offline if it was silent for too long.
func (s *simServer) expireSession(id, connectCount int32) {
	c := s.cluster.clients[id]
	if c.connectCount != connectCount || c.sessionServerInstance != s.instanceID || c.serverInstanceInEtcd != s.instanceID {
		return
	}
	due := s.leaseStart(c) + c.cfg.leaseDuration
	switch {
	case s.hung:
		s.scheduleExpiry(s.cluster.now+time.Second, c)
	case due > s.cluster.now:
		s.scheduleExpiry(due, c)
	case s.cluster.etcd.unavailable || s.cluster.isPartitioned(s.networkLocation, s.cluster.net.etcdLocation()):
		s.scheduleExpiry(s.cluster.now+time.Second, c)
	default:
		instance := s.instanceID
		s.cluster.etcd.write(s.networkLocation, func() bool { return s.instanceID == instance }, func() {
			if c.connectCount != connectCount || c.serverInstanceInEtcd != instance {
				return
			}
			c.detachSession()
			s.endedSessions++
			s.scheduleRecordWrite()
			s.removeFromSessionCount(c)
			c.declareOffline()
		})
	}
}
