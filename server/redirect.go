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
	restoreCount := s.cfg.Store.DataLossCount()
	for u := range s.cfg.Store.WatchDirectives(ctx) {
		if now := s.cfg.Store.DataLossCount(); u.Reset && now != restoreCount {
			restoreCount = now
			s.drain.ResetTerm()
		}
		s.directory.updateDirectives(u)
		if err := s.applyOwnDirective(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

// applyOwnDirective passes the directive for this server to the drain. It reads the directive again, because
// the watch may be behind, for example after a network partition. Otherwise the server might redirect all
// clients because of a directive that was withdrawn long ago.
func (s *Server) applyOwnDirective(ctx context.Context, u record.WatchUpdate[string, record.Directive]) error {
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

// runDrain redirects clients to other servers as the current directive requires, until the context ends.
func (s *Server) runDrain(ctx context.Context) error {
	tick := time.NewTicker(drain.MoveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.drain.Wake:
		case <-tick.C:
		}
		s.redirectClients(s.drain.Next(time.Now(), s.movableClients))
	}
}

// redirectClients sends each connected client a DISCONNECT that names another server. It marks clients
// without a connection, which get the redirect in the answer to their next datagram.
func (s *Server) redirectClients(moves []drain.Move) {
	for _, m := range moves {
		p, connected := m.Connection.(*clientPeer)
		if !connected {
			if s.sessions.RequestMove(m.Class, m.ID, m.Arrival, m.By) {
				s.metrics.redirectedClients.Inc()
			}
			continue
		}
		p.sendDisconnect(mqtt.ServerDisconnect{
			Reason: mqtt.UseAnotherServer, ServerReference: p.reachableAddress(m.Target.Address),
			UserProperties: refusal{serverHints: p.reachableServers(s.targetHints(m))}.userProperties(),
		})
		s.metrics.redirectedClients.Inc()
	}
}

// targetHints returns the servers that a client may use, the chosen one first.
func (s *Server) targetHints(m drain.Move) []wire.ServerHint {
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
	return withAddressFirst(m.Target.Address, l)
}

// movableClients returns the clients that can be redirected. If includeAll is true, the result includes
// agents and viewers.
func (s *Server) movableClients(includeAll bool) []drain.Client {
	var l []drain.Client
	s.sessions.Each(func(v session.View[clientPeer]) bool {
		if !s.canRedirect(v) {
			return true
		}
		c := drain.Client{Class: v.Class, ID: v.Client, Arrival: v.Arrival}
		if v.Link != nil {
			if !includeAll && (v.Link.presenceRules.Kind != presences.Clients || v.Class.Viewer) {
				return true
			}
			c.Connection = v.Link
		}
		l = append(l, c)
		return true
	})
	return l
}

// canRedirect reports whether the server can redirect a client, and hasn't done so yet.
func (s *Server) canRedirect(v session.View[clientPeer]) bool {
	if v.Link == nil {
		return v.ByDatagram && !s.isRedirectActive(v.Told)
	}
	return (!v.Class.Probe || v.Class.Viewer) && !v.Link.isClosing.Load()
}

// isRedirectActive reports whether the directive with this number still applies. Only then must the clients
// that it has redirected leave.
func (s *Server) isRedirectActive(directiveNumber uint16) bool {
	return directiveNumber == drain.ServerEnds && s.isShuttingDown.Load() || s.drain.IsDirectiveActive(directiveNumber)
}

// Leaving implements drain.Connection.
func (p *clientPeer) Leaving() bool { return p.isClosing.Load() }
