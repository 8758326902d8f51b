package sim

import (
	"slices"
	"time"
)

// connectRate is how many clients can connect per second, and in one burst. It is the default of the flag
// --connect-rate.
const connectRate = 2000

// tokenBucket limits how many clients connect. It follows the rules of admission in package server.
type tokenBucket struct {
	rate, burst, tokens float64
	updatedAt           time.Duration // when tokens was last updated
	lastRetrySlot       time.Duration // the latest time at which a refused client may come back
}

// take accepts a client, or returns how long the client must wait.
func (b *tokenBucket) take(now time.Duration) (wait time.Duration, ok bool) {
	b.tokens = min(b.burst, b.tokens+(now-b.updatedAt).Seconds()*b.rate)
	b.updatedAt = now
	if b.tokens >= 1 {
		b.tokens--
		return 0, true
	}
	b.lastRetrySlot = max(b.lastRetrySlot, now) + time.Duration(float64(time.Second)/b.rate)
	if b.lastRetrySlot > now+30*time.Second {
		b.lastRetrySlot = now + 15*time.Second
	}
	return b.lastRetrySlot - now, false
}

// connack is the answer to a client that connects.
type connack struct {
	refused    bool
	retryAfter time.Duration // when to try again. 0: use another server
	redirectTo int           // the server to use instead. -1: any
}

// handleConnect receives a CONNECT.
func (s *simServer) handleConnect(c *simClient, version uint32) {
	if !s.isResponsive() {
		instance := s.instance
		s.deferUntilResponsive(func() {
			if s.instance == instance {
				s.handleConnect(c, version)
			}
		})
		return
	}
	var a connack
	if to, all := s.drain.RedirectTarget(); all && !s.drain.Stranded(s.cluster.trueTime(), c.sessionKey(), c.sessionLease()) {
		a = connack{refused: true, redirectTo: s.cluster.targetIndex(to)}
	} else if wait := s.drain.RetryAfter(s.cluster.rnd.Float64()); wait > 0 {
		a = connack{refused: true, retryAfter: wait}
	} else if wait, ok := s.connectLimiter.take(s.cluster.now); !ok {
		a = connack{refused: true, retryAfter: wait}
	} else if s.sessionCount >= s.cluster.cfg.Capacity+s.cluster.cfg.Capacity/4 {
		a = connack{refused: true, retryAfter: 5 * time.Second}
	} else if c.stateVersion != version || c.state != clientDialling {
		return // the client has given up
	} else {
		s.attachSession(c)
	}
	s.processPacket(costConnect, func() bool { return c.stateVersion == version }, func() { c.sendConnack(s, version, a) })
}

// attachSession gives a client a session, and records that in etcd.
func (s *simServer) attachSession(c *simClient) {
	if c.sessionInstance == s.instance && c.sessionSlot >= 0 {
		c.lastHeartbeatAt = s.cluster.now
	} else {
		c.detachSession()
		c.sessionInstance, c.sessionSlot, c.lastHeartbeatAt = s.instance, int32(len(s.sessions)), s.cluster.now
		s.sessions = append(s.sessions, c)
		if !slices.Contains(c.countedByInstances, s.instance) {
			c.countedByInstances = append(c.countedByInstances, s.instance)
			s.sessionCount++
		}
		s.scheduleRecordWrite()
		if !c.isAgent {
			s.cluster.checker.trackPeakLoad(s)
		}
	}
	c.connectCount++
	connectCount, instance, why := c.connectCount, s.instance, c.leaveReason
	s.scheduleExpiry(c.lastHeartbeatAt+c.cfg.leaseDuration, c)
	s.cluster.etcd.write(s.location, func() bool { return s.instance == instance }, func() { s.onSessionRecorded(c, connectCount, instance, why) })
}

// onSessionRecorded is called when etcd has the record of a session.
func (s *simServer) onSessionRecorded(c *simClient, connectCount int32, instance int, why leaveReason) {
	if c.connectCount != connectCount { // the client has connected again since
		if s.instance == instance { // a process that has ended counts no sessions
			s.onSessionTakenOver(c)
		}
		return
	}
	prevOwner := c.ownerInEtcd
	c.ownerInEtcd = instance
	s.cluster.clientsByInstance[prevOwner]--
	s.cluster.clientsByInstance[instance]++
	if c.offline {
		c.offline = false
	} else if prevOwner != 0 && prevOwner != instance {
		from := s.cluster.incarnations[prevOwner]
		t := s.takeovers[from]
		if c.isAgent && why == leftLate {
			why = leftBroken // the agent has already reported the late answers as an observer
		}
		switch why {
		case leftDirected:
			t.Directed++
		case leftLate:
			t.Late++
		case leftBroken:
			t.Broken++
		default:
			t.Severed++
		}
		s.takeovers[from] = t
		s.scheduleRecordWrite()
		if old := s.cluster.liveServerOf(prevOwner); old != nil {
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
	instance := s.instance
	s.cluster.scheduleAfter(time.Millisecond, func() {
		if s.instance != instance || c.sessionInstance == instance || !s.runOrDefer(funcHandler(func() { s.onSessionTakenOver(c) }), 0, 0) { // the client may have returned to this server
			return
		}
		s.uncountSession(c)
	})
}

// uncountSession stops counting the session of a client.
func (s *simServer) uncountSession(c *simClient) {
	if i := slices.Index(c.countedByInstances, s.instance); i >= 0 {
		c.countedByInstances = slices.Delete(c.countedByInstances, i, i+1)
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
	if c.connectCount != connectCount || c.sessionInstance != s.instance || c.ownerInEtcd != s.instance {
		return
	}
	due := max(c.lastHeartbeatAt, s.resumedAt) + c.cfg.leaseDuration
	switch {
	case s.hung:
		s.scheduleExpiry(s.cluster.now+time.Second, c)
	case due > s.cluster.now:
		s.scheduleExpiry(due, c)
	case s.cluster.etcd.unavailable || s.cluster.isPartitioned(s.location, s.cluster.net.storeLocation()):
		s.scheduleExpiry(s.cluster.now+time.Second, c)
	default:
		instance := s.instance
		s.cluster.etcd.write(s.location, func() bool { return s.instance == instance }, func() {
			if c.connectCount != connectCount || c.ownerInEtcd != instance {
				return
			}
			c.detachSession()
			s.endedSessions++
			s.scheduleRecordWrite()
			s.uncountSession(c)
			c.declareOffline()
		})
	}
}
