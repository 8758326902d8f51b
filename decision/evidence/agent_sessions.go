package evidence

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// NodesPresenceName is the name of the Presence, in Rollcall's own namespace, under which the agents register
// their heartbeat sessions.
const NodesPresenceName = "nodes"

// agentReconnectGrace is how long an agent's session still counts as online after the server that held it was
// lost. Within that time, a running agent connects to another server.
const agentReconnectGrace = 2 * time.Second

// IsAgentSession reports whether a session belongs to an agent of the installation in the given namespace.
// Agents aren't treated as clients: they stop with their node, and find another server by themselves.
func IsAgentSession(namespace string, key record.SessionKey) bool {
	return key.Namespace == namespace && key.Presence == NodesPresenceName
}

// agentSession is one of the two sessions that an agent has on heartbeat servers.
type agentSession struct {
	online          bool
	timedOut        bool // the server has ended the session because the agent was silent
	onlineChangedAt time.Time
	// server ("namespace/name") and incarnation identify the server instance that holds the session.
	// acquiredByServerAt is when the session moved to that instance.
	server             string
	incarnation        string
	acquiredByServerAt time.Time
}

// agentSessions are the sessions of one agent, by client ID.
type agentSessions map[string]agentSession

// nodeOfClientID extracts the node name from an agent's client ID, which has the form "<node>:<number>".
func nodeOfClientID(client string) string {
	if i := strings.LastIndexByte(client, ':'); i >= 0 {
		return client[:i]
	}
	return client
}

// UpdateAgentSessions applies changes of the agents' sessions.
func (c *Cache) UpdateAgentSessions(now time.Time, u record.WatchUpdate[record.SessionKey, record.Session]) {
	if u.Reset {
		present := make(map[string]bool, len(u.Put))
		for k := range u.Put {
			present[k.Client] = true
		}
		for node, sessions := range c.sessionsByNode {
			for client := range sessions {
				if !present[client] {
					c.removeAgentSession(node, client)
				}
			}
		}
	}
	for k, s := range u.Put {
		node := nodeOfClientID(k.Client)
		old, known := c.sessionsByNode[node][k.Client]
		session := agentSession{online: !s.Offline, timedOut: s.Offline && s.LastSeen < s.Since, onlineChangedAt: now, server: s.Server, incarnation: s.Incarnation, acquiredByServerAt: now}
		if known && old.online == session.online {
			session.onlineChangedAt = old.onlineChangedAt
		}
		if known && old.incarnation == session.incarnation {
			session.acquiredByServerAt = old.acquiredByServerAt
		}
		sessions := c.sessionsByNode[node]
		if sessions == nil {
			sessions = agentSessions{}
			c.agentSetGeneration++
		}
		sessions[k.Client] = session
		c.sessionsByNode[node] = sessions
		delete(c.agentStatuses, node)
	}
	for _, k := range u.Deleted {
		c.removeAgentSession(nodeOfClientID(k.Client), k.Client)
	}
	c.markSynced(now, watchAgentSessions, u.Reset)
}

func (c *Cache) removeAgentSession(node, client string) {
	if _, known := c.sessionsByNode[node][client]; !known {
		return
	}
	delete(c.agentStatuses, node)
	if len(c.sessionsByNode[node]) == 1 {
		delete(c.sessionsByNode, node)
		c.areObserversPruned = false
		c.agentSetGeneration++
		return
	}
	delete(c.sessionsByNode[node], client)
}

// AgentSessions returns the sessions of a node's agent. stateOf returns the state of a server.
func (c *Cache) AgentSessions(now time.Time, node string, stateOf func(server string) verdict.State) []verdict.AgentSession {
	all := make([]verdict.AgentSession, 0, len(c.sessionsByNode[node]))
	for _, s := range c.sessionsByNode[node] {
		session := verdict.AgentSession{Online: s.online, FirstSeenAt: s.onlineChangedAt, ServerState: stateOf(s.server)}
		lostAt := c.serverLostAt(s)
		gone := !lostAt.IsZero() && now.Sub(lostAt) >= agentReconnectGrace
		serverFailing := session.ServerState == verdict.Suspect || session.ServerState.IsFailed()
		// etcd can't show that a session has ended if its server can no longer write. Presume the end if the server
		// was lost and the grace period is over, or if a failing server runs on the agent's own node.
		session.PresumedEnded = gone && (s.online || session.ServerState != verdict.Alive) || serverFailing && c.serverRunsOn(s.server, node)
		all = append(all, session)
	}
	return all
}

// serverRunsOn reports whether a server runs on the given node. If a node dies with both an agent and the server
// that holds the agent's session, nothing ends that session. etcd shows it as online until the server's record
// expires, so the session says nothing about the node.
func (c *Cache) serverRunsOn(server, node string) bool {
	holder := c.servers[server]
	return holder != nil && holder.record.Node == node
}

// AgentsOn returns the agents and severers that have a session on any of the servers.
func (c *Cache) AgentsOn(servers []string) (agents []string) {
	if len(servers) == 0 {
		return nil
	}
	for agent, sessions := range c.sessionsByNode {
		for _, s := range sessions {
			if slices.Contains(servers, s.server) {
				agents = append(agents, agent)
				break
			}
		}
	}
	return agents
}

// AgentSetGeneration returns a counter that increases whenever a node gains its first agent session or loses
// its last.
func (c *Cache) AgentSetGeneration() int { return c.agentSetGeneration }

// HasAgent reports whether etcd has a session of a node's agent, online or not.
func (c *Cache) HasAgent(node string) bool { return c.sessionsByNode[node] != nil }

// serverLostAt returns when the server that holds an agent's session was lost. It returns zero if that server
// is still registered in etcd.
func (c *Cache) serverLostAt(s agentSession) time.Time {
	holder := c.servers[s.server]
	switch {
	case holder == nil: // the server's record is about to arrive, or the server ended before this controller started
		return s.acquiredByServerAt
	case holder.record.Incarnation != s.incarnation:
		return timing.Latest(s.acquiredByServerAt, holder.registeredAt)
	case holder.hasLiveRecord:
		return time.Time{}
	}
	return holder.livenessChangedAt
}
