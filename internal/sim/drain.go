package sim

import (
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/session"
)

// members is the session.Class of all clients.
var members = session.Class{Namespace: installation.Namespace, Presence: clientsName}

// directed makes the server follow its directive in etcd.
func (s *server) directed(life int) {
	if s.life != life || !s.runs(call(func() { s.directed(life) }), 0, 0) {
		return
	}
	var d *record.Directive
	if is, exists := s.w.etcd.Directives[s.name]; exists && is.Incarnation == s.w.incarnations[life] {
		d = &is
	}
	s.drain.Follow(s.w.time(), d)
	s.touch()
	if !s.telling {
		s.telling = true
		s.w.at(s.w.now, s, serverDrain, int64(s.life))
	}
}

// tell tells the next clients to use other servers.
func (s *server) tell() {
	before := s.drain.Progress()
	if before == nil {
		s.telling = false
		return
	}
	s.w.at(s.w.now+drain.MoveEvery, s, serverDrain, int64(s.life))
	if s.hung {
		return
	}
	for _, m := range s.drain.Next(s.w.time(), s.movable) {
		c := m.Connection.(link).client
		c.leaving = true
		c.direct(s, s.w.target(m.Target))
	}
	if *s.drain.Progress() != *before {
		s.touch()
	}
}

// movable returns the clients that can be told. If everyone must go, agents are among them.
func (s *server) movable(everyone bool) []drain.Client {
	var l []drain.Client
	for _, c := range s.sessions {
		if k := (link{c, s.life}); (everyone || !c.agent) && !k.Leaving() {
			l = append(l, drain.Client{Connection: k, Class: &members, ID: c.key().Client})
		}
	}
	return l
}

// link is a client's connection to one life of a server.
type link struct {
	*client
	to int
}

func (l link) Leaving() bool { return l.leaving || l.table != l.to || l.state != clientOnline }

// key is the client's key in etcd.
func (c *client) key() record.SessionKey {
	return record.SessionKey{Namespace: members.Namespace, Presence: members.Presence, Client: strconv.Itoa(int(c.id))}
}

// lease is how long the client may be silent.
func (c *client) lease() session.Lease { return session.Lease{Offline: c.cfg.lease} }

// target returns the number of a server, or -1 for an empty target.
func (w *world) target(t record.MoveTarget) int {
	if t.Server == "" {
		return -1
	}
	return w.byName[t.Server]
}

// time returns the true time. The clocks of processes can differ from it.
func (w *world) time() time.Time { return epoch.Add(w.now) }
