package evidence

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// agentStatus sums up the sessions of an agent or a severer. The Cache keeps it, because a decision needs it for each
// of the agent's reports.
type agentStatus struct {
	// isOnline is true if a session is online, and none has timed out. If one has, doubtfulHolders has the servers of
	// the online sessions instead.
	isOnline        bool
	doubtfulHolders []string
	isSteady        bool // see AreSessionsSteady
	// validUntil is when agentReconnectGrace next ends for a session, or zero.
	validUntil time.Time
}

func (c *Cache) statusOfAgent(now time.Time, agent string) agentStatus {
	if status, known := c.agentStatuses[agent]; known && (status.validUntil.IsZero() || now.Before(status.validUntil)) {
		return status
	}
	status, timedOut, holders := agentStatus{isSteady: true}, false, make([]string, 0, 2)
	for _, s := range c.sessionsByNode[agent] {
		lostAt := c.serverLostAt(s)
		isInGrace := !lostAt.IsZero() && now.Sub(lostAt) < agentReconnectGrace
		if isInGrace {
			status.validUntil = timing.Earliest(status.validUntil, lostAt.Add(agentReconnectGrace))
		}
		if holder := c.servers[s.server]; holder == nil || isInGrace && holder.record.Incarnation != s.incarnation {
			status.isSteady = false
		}
		if s.online && (lostAt.IsZero() || isInGrace) {
			holders = append(holders, s.server)
		}
		timedOut = timedOut || s.timedOut
	}
	if timedOut {
		status.doubtfulHolders = append([]string(nil), holders...)
	} else {
		status.isOnline = len(holders) > 0
	}
	if c.agentStatuses == nil {
		c.agentStatuses = map[string]agentStatus{}
	}
	if c.HasAgent(agent) { // nothing would remove the entry otherwise
		c.agentStatuses[agent] = status
	}
	return status
}

// ServerFailingFunc reports whether a server is failing. It returns false if the given agent is itself one of
// the observers that report the failure, because that report proves that the agent works.
type ServerFailingFunc func(server, agent string) bool

// isAgentOnline reports whether a node's agent has an online heartbeat session. It ignores sessions whose
// server was lost more than agentReconnectGrace ago. Otherwise an agent that died together with both of its
// servers would stay online forever.
//
// A failing server can't time out a session. So if another server has timed the agent out, sessions on
// failing servers are ignored too. The exception is an agent that itself reports the server's failure: that
// agent works, and is about to connect to another server.
func (c *Cache) isAgentOnline(now time.Time, node string, isFailing ServerFailingFunc) bool {
	status := c.statusOfAgent(now, node)
	return status.isOnline || slices.ContainsFunc(status.doubtfulHolders, func(server string) bool { return !isFailing(server, node) })
}

// AreSessionsSteady reports whether the online state of an agent or a severer can only change with a visible event.
// Only then may a caller reuse a verdict that depends on this observer. The visible events are changes of the sessions,
// of a heartbeat server's incarnation, of ServerInfo.HasLostAgents, and of the result of a ServerFailingFunc.
//
// It returns false if the server of a session is unknown, or has just restarted. The state then changes when
// agentReconnectGrace ends, and that time differs between sessions.
func (c *Cache) AreSessionsSteady(now time.Time, agent string) bool {
	return c.statusOfAgent(now, agent).isSteady
}

// HasLostAgents reports whether the server has been gone for so long that all working agents have left it.
func (s ServerInfo) HasLostAgents(now time.Time) bool {
	return !s.HasLiveRecord && now.Sub(s.LivenessChangedAt) >= agentReconnectGrace
}
