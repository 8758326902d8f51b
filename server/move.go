package server

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
)

// watchDirectives follows the directives for all servers. The directives for other servers
// show where clients must not be sent.
func (s *Server) watchDirectives(ctx context.Context) error {
	history := s.cfg.Store.Rewinds()
	for u := range s.cfg.Store.WatchDirectives(ctx) {
		if now := s.cfg.Store.Rewinds(); u.Reset && now != history {
			history = now
			s.drain.ResetTerm()
		}
		s.directory.direct(u)
		if err := s.heed(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

// heed follows the directive for this server. The watch may be behind, for example after a
// network partition. So heed reads the directive again. Otherwise the server might send all
// clients away because of a directive that was withdrawn long ago.
func (s *Server) heed(ctx context.Context, u record.WatchUpdate[string, record.Directive]) error {
	directive, ok := u.Put[s.name]
	switch {
	case ok && directive.Incarnation == s.cfg.Incarnation:
		var err error
		if directive, ok, err = s.cfg.Store.GetDirective(ctx, s.name); err != nil {
			return err
		}
	case ok, u.Reset, slices.Contains(u.Deleted, s.name):
		ok = false
	default:
		return nil
	}
	if !ok || directive.Incarnation != s.cfg.Incarnation {
		s.drain.Follow(time.Now(), nil)
		return nil
	}
	s.log.Info("The controller tells this server to move clients", "failover", directive.Failover, "drain", directive.Drain, "refuse", directive.RefuseNewClients, "count", directive.MoveCount, "rate", directive.Rate)
	s.drain.Follow(time.Now(), &directive)
	return nil
}

// move tells clients to use other servers, as the directive says, until the context ends.
func (s *Server) move(ctx context.Context) error {
	tick := time.NewTicker(drain.MoveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.drain.Wake:
		case <-tick.C:
		}
		s.tell(s.drain.Next(time.Now(), s.movable))
	}
}

// tell tells clients to use other servers.
func (s *Server) tell(moves []drain.Move) {
	for _, m := range moves {
		p, connected := m.Connection.(*peer)
		if !connected {
			if s.table.Tell(m.Class, m.ID, m.Arrival, m.By) {
				s.metrics.told.Inc()
			}
			continue
		}
		p.goodbye(mqtt.Goodbye{
			Reason: mqtt.UseAnotherServer, Reference: p.reachesOne(m.Target.Address),
			User: refusal{servers: p.reaches(s.targets(m))}.users(),
		})
		s.metrics.told.Inc()
	}
}

// targets returns the servers that a client may use, the chosen one first.
func (s *Server) targets(m drain.Move) []wire.ServerHint {
	loads := map[string]int{}
	for _, h := range s.directory.hints() {
		loads[h.Address] = h.Load
	}
	var l []wire.ServerHint
	for _, t := range m.Targets {
		l = append(l, wire.ServerHint{Address: t.Address, Load: loads[t.Address]})
	}
	if m.Target.Address == "" {
		return l
	}
	return first(m.Target.Address, l)
}

// movable returns the clients that can be told to go. If everyone is true, it includes agents
// and viewers.
func (s *Server) movable(everyone bool) []drain.Client {
	var l []drain.Client
	s.table.Each(func(v session.View[peer]) bool {
		if !s.canBeTold(v) {
			return true
		}
		c := drain.Client{Class: v.Class, ID: v.Client, Arrival: v.Arrival}
		if v.Link != nil {
			if !everyone && (v.Link.presence.Kind != presences.Clients || v.Class.Viewer) {
				return true
			}
			c.Connection = v.Link
		}
		l = append(l, c)
		return true
	})
	return l
}

// canBeTold reports whether the server can tell a client to go, and hasn't done so yet.
func (s *Server) canBeTold(v session.View[peer]) bool {
	if v.Link == nil {
		return v.ByDatagram && !s.mustGo(v.Told)
	}
	return (!v.Class.Probe || v.Class.Viewer) && !v.Link.leaving.Load()
}

// mustGo reports whether the directive with this number still applies, so that a client that
// it has told to go must go.
func (s *Server) mustGo(by uint16) bool {
	return by == drain.ServerEnds && s.leaving.Load() || s.drain.IsDirectiveActive(by)
}

// Leaving implements drain.Connection.
func (p *peer) Leaving() bool { return p.leaving.Load() }
