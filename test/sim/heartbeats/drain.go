package heartbeats

import (
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/session"
)

// clientSessionClass is the session.Class of all clients.
var clientSessionClass = session.Class{Namespace: installation.Namespace, Presence: clientsPresenceName}

// applyDirective makes the server follow the instruction to move clients (the directive) that the controller
// has stored for it in etcd.
func (s *simServer) applyDirective(instance int) {
	if s.instanceID != instance || !s.canRunElseDefer(funcHandler(func() { s.applyDirective(instance) }), 0, 0) {
		return
	}
	var d *record.Directive
	if stored, exists := s.cluster.etcd.Directives[s.name]; exists && stored.Incarnation == s.cluster.incarnationsByInstance[instance] {
		d = &stored
	}
	s.drain.Follow(s.cluster.unskewedTime(), d)
	s.scheduleRecordWrite()
	if !s.isRedirectScheduled {
		s.isRedirectScheduled = true
		s.cluster.scheduleAt(s.cluster.now, s, eventServerDrain, int64(s.instanceID))
	}
}

// redirectNextClients asks the next batch of clients to move to other servers while the server is being
// drained.
func (s *simServer) redirectNextClients() {
	before := s.drain.Progress()
	if before == nil {
		s.isRedirectScheduled = false
		return
	}
	s.cluster.scheduleAt(s.cluster.now+load.MoveEvery, s, eventServerDrain, int64(s.instanceID))
	if s.hung {
		return
	}
	for _, m := range s.drain.Next(s.cluster.unskewedTime(), s.movableClients) {
		c := m.Connection.(clientConn).simClient
		c.redirected = true
		c.redirect(s, s.cluster.serverIndexOfTarget(m.Target))
	}
	if *s.drain.Progress() != *before {
		s.scheduleRecordWrite()
	}
}

// movableClients returns the clients that can be redirected. If includeAgents is true, that includes agents.
func (s *simServer) movableClients(includeAgents bool) []load.DrainedClient {
	var l []load.DrainedClient
	for _, c := range s.sessions {
		if k := (clientConn{c, s.instanceID}); (includeAgents || !c.isAgent) && !k.Leaving() {
			l = append(l, load.DrainedClient{Connection: k, Class: &clientSessionClass, ID: c.sessionKey().Client})
		}
	}
	return l
}

// clientConn is a client's connection to one server instance.
type clientConn struct {
	*simClient
	serverInstance int
}

func (l clientConn) Leaving() bool {
	return l.redirected || l.sessionServerInstance != l.serverInstance || l.state != clientOnline
}

// sessionKey is the client's key in etcd.
func (c *simClient) sessionKey() record.SessionKey {
	return record.SessionKey{Namespace: clientSessionClass.Namespace, Presence: clientSessionClass.Presence, Client: strconv.Itoa(int(c.id))}
}

// sessionLease returns how long the client may be silent before it is declared offline.
func (c *simClient) sessionLease() session.Lease { return session.Lease{Offline: c.cfg.leaseDuration} }

// serverIndexOfTarget returns the index of the target's server, or -1 for an empty target.
func (cl *simCluster) serverIndexOfTarget(t record.MoveTarget) int {
	if t.Server == "" {
		return -1
	}
	return cl.serverIndexByName[t.Server]
}

// unskewedTime returns the simulated time. The clocks of processes can differ from it.
func (cl *simCluster) unskewedTime() time.Time { return epoch.Add(cl.now) }
