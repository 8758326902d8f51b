package evidence

import (
	"maps"
	"reflect"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// NodesPresence is the Presence of the agents' own sessions, in the installation's namespace.
const NodesPresence = "nodes"

// deserted is how long a session counts as online after its server was lost. An agent that
// runs has connected to another server by then.
const deserted = 2 * time.Second

// ByAgent tells whether a session belongs to an agent of the installation in the given namespace. Agents
// are not clients: they end with their node, and find another server by themselves.
func ByAgent(namespace string, key record.SessionKey) bool {
	return key.Namespace == namespace && key.Presence == NodesPresence
}

// beat is one of an agent's two sessions.
type beat struct {
	online bool      `snapshot:"online"`
	silent bool      `snapshot:"silent"` // the server has ended the session because the agent was silent
	seen   time.Time `snapshot:"seen"`   // when online last changed
	// server ("namespace/name") and incarnation identify the server process that has the session. held is
	// when it got the session.
	server      string    `snapshot:"server"`
	incarnation string    `snapshot:"incarnation"`
	held        time.Time `snapshot:"held"`
}

// sessions are the sessions of one agent, by client ID. A changed map replaces the old one, which never
// changes, so a snapshot needn't copy it.
type sessions map[string]beat

// Shared returns the types of this package whose values never change. A snapshot refers to them instead of
// copying them.
func Shared() []reflect.Type { return []reflect.Type{reflect.TypeFor[sessions]()} }

// agentOf returns the node from the client ID of an agent's session, "<node>:<number>".
func agentOf(client string) string {
	if i := strings.LastIndexByte(client, ':'); i >= 0 {
		return client[:i]
	}
	return client
}

// UpdateBeats applies changes of the agents' sessions.
func (b *Book) UpdateBeats(now time.Time, u record.WatchUpdate[record.SessionKey, record.Session]) {
	if u.Reset {
		here := make(map[string]bool, len(u.Put))
		for k := range u.Put {
			here[k.Client] = true
		}
		for node, all := range b.beats {
			for client := range all {
				if !here[client] {
					b.leave(node, client)
				}
			}
		}
	}
	for k, s := range u.Put {
		node := agentOf(k.Client)
		old, known := b.beats[node][k.Client]
		is := beat{online: !s.Offline, silent: s.Offline && s.LastSeen < s.Since, seen: now, server: s.Server, incarnation: s.Incarnation, held: now}
		if known && old.online == is.online {
			is.seen = old.seen
		}
		if known && old.incarnation == is.incarnation {
			is.held = old.held
		}
		all := maps.Clone(b.beats[node])
		if all == nil {
			all = sessions{}
			b.crew++
		}
		all[k.Client] = is
		b.beats[node] = all
	}
	for _, k := range u.Deleted {
		b.leave(agentOf(k.Client), k.Client)
	}
	b.arrived(now, fromBeats, u.Reset)
}

// leave removes a session of an agent.
func (b *Book) leave(node, client string) {
	if _, known := b.beats[node][client]; !known {
		return
	}
	if len(b.beats[node]) == 1 {
		delete(b.beats, node)
		b.crew++
		return
	}
	b.beats[node] = maps.Clone(b.beats[node])
	delete(b.beats[node], client)
}

// Beats are the sessions of a node's agent. state returns the state of a server.
func (b *Book) Beats(now time.Time, node string, state func(server string) verdict.State) []verdict.AgentSession {
	all := make([]verdict.AgentSession, 0, len(b.beats[node]))
	for _, s := range b.beats[node] {
		is := verdict.AgentSession{Online: s.online, FirstSeenAt: s.seen, ServerState: state(s.server)}
		lost := b.lost(s)
		gone := !lost.IsZero() && now.Sub(lost) >= deserted
		ails := is.ServerState == verdict.Suspect || is.ServerState.IsFailed()
		is.Abandoned = gone && (s.online || is.ServerState != verdict.Alive) || ails && b.runsOn(s.server, node)
		all = append(all, is)
	}
	return all
}

// runsOn tells whether a server runs on a node. If both fail together, etcd shows the agent's session on
// the server as online until the server's record expires.
func (b *Book) runsOn(server, node string) bool {
	holder := b.servers[server]
	return holder != nil && holder.record.Node == node
}

// Crew is a number that changes whenever HasAgent changes for a node.
func (b *Book) Crew() int { return b.crew }

// HasAgent tells whether etcd has a session of a node's agent, online or not.
func (b *Book) HasAgent(node string) bool { return b.beats[node] != nil }

// Fails tells whether a server fails and the agent isn't one of the witnesses.
type Fails func(server, agent string) bool

// online tells whether a node's agent is online. Soon after a server is lost, its sessions don't count any
// more. Otherwise an agent would stay online forever if it died together with both its servers.
//
// A server that fails can't end a session. So if another server has noticed that the agent is silent, sessions
// on failing servers don't count either. But an agent that reports such a failure works, and is about to connect
// to another server.
func (b *Book) online(now time.Time, node string, fails Fails) bool {
	silent := false
	for _, s := range b.beats[node] {
		silent = silent || s.silent
	}
	for _, s := range b.beats[node] {
		lost := b.lost(s)
		if s.online && (lost.IsZero() || now.Sub(lost) < deserted) && (!silent || !fails(s.server, node)) {
			return true
		}
	}
	return false
}

// lost is when the server that holds a session was lost. It is zero if the server is there.
func (b *Book) lost(s beat) time.Time {
	holder := b.servers[s.server]
	switch {
	case holder == nil: // its record is about to arrive, or it ended before this controller started
		return s.held
	case holder.record.Incarnation != s.incarnation:
		return timing.Latest(s.held, holder.registered)
	case holder.live:
		return time.Time{}
	}
	return holder.changed
}
