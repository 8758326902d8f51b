package sim

import (
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/session"
)

// clientClass is the session.Class of all clients.
var clientClass = session.Class{Namespace: installation.Namespace, Presence: clientsPresence}

// applyDirective makes the server follow its directive in etcd.
func (s *simServer) applyDirective(instance int) {
	if s.instance != instance || !s.runOrDefer(funcHandler(func() { s.applyDirective(instance) }), 0, 0) {
		return
	}
	var d *record.Directive
	if stored, exists := s.cluster.etcd.Directives[s.name]; exists && stored.Incarnation == s.cluster.incarnations[instance] {
		d = &stored
	}
	s.drain.Follow(s.cluster.trueTime(), d)
	s.scheduleRecordWrite()
	if !s.redirectQueued {
		s.redirectQueued = true
		s.cluster.scheduleAt(s.cluster.now, s, eventServerDrain, int64(s.instance))
	}
}

// redirectNextClients asks the next clients to use other servers.
func (s *simServer) redirectNextClients() {
	before := s.drain.Progress()
	if before == nil {
		s.redirectQueued = false
		return
	}
	s.cluster.scheduleAt(s.cluster.now+drain.MoveEvery, s, eventServerDrain, int64(s.instance))
	if s.hung {
		return
	}
	for _, m := range s.drain.Next(s.cluster.trueTime(), s.movableClients) {
		c := m.Connection.(clientLink).simClient
		c.redirected = true
		c.redirect(s, s.cluster.targetIndex(m.Target))
	}
	if *s.drain.Progress() != *before {
		s.scheduleRecordWrite()
	}
}

// movableClients returns the clients that can be redirected. If includeAgents is true, that includes agents.
func (s *simServer) movableClients(includeAgents bool) []drain.Client {
	var l []drain.Client
	for _, c := range s.sessions {
		if k := (clientLink{c, s.instance}); (includeAgents || !c.isAgent) && !k.Leaving() {
			l = append(l, drain.Client{Connection: k, Class: &clientClass, ID: c.sessionKey().Client})
		}
	}
	return l
}

// clientLink is a client's connection to one server instance.
type clientLink struct {
	*simClient
	instance int
}

func (l clientLink) Leaving() bool {
	return l.redirected || l.sessionInstance != l.instance || l.state != clientOnline
}

// sessionKey is the client's key in etcd.
func (c *simClient) sessionKey() record.SessionKey {
	return record.SessionKey{Namespace: clientClass.Namespace, Presence: clientClass.Presence, Client: strconv.Itoa(int(c.id))}
}

// sessionLease is how long the client may be silent.
func (c *simClient) sessionLease() session.Lease { return session.Lease{Offline: c.cfg.leaseDuration} }

// targetIndex returns the index of the target's server, or -1 for an empty target.
func (cl *simCluster) targetIndex(t record.MoveTarget) int {
	if t.Server == "" {
		return -1
	}
	return cl.serverIndex[t.Server]
}

// trueTime returns the simulated time. The clocks of processes can differ from it.
func (cl *simCluster) trueTime() time.Time { return epoch.Add(cl.now) }
