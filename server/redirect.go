package server

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
)

// watchDirectives watches the controller's directives, such as to drain a server. This server follows its own
// directive, and uses those of other servers to avoid sending clients to a draining server.
func (s *Server) watchDirectives(ctx context.Context) error {
	restoreCount := s.cfg.Store.DataLossCount()
	for u := range s.cfg.Store.WatchDirectives(ctx) {
		if now := s.cfg.Store.DataLossCount(); u.Reset && now != restoreCount {
			restoreCount = now
			s.drain.ResetTerm()
		}
		s.serverDirectory.updateDirectives(u)
		if err := s.applyOwnDirective(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

// applyOwnDirective passes the controller's directive for this server to s.drain. It rereads the directive
// from the store first, because the watch may lag, for example after a network partition. Otherwise the
// server might redirect all its clients for a directive that was withdrawn long ago.
func (s *Server) applyOwnDirective(ctx context.Context, u record.WatchUpdate[string, record.Directive]) error {
	directive, ok := u.Put[s.namespacedName]
	switch {
	case ok && directive.Incarnation == s.cfg.Incarnation:
		var err error
		if directive, ok, err = s.cfg.Store.GetDirective(ctx, s.namespacedName); err != nil {
			return err
		}
	case ok, u.Reset, slices.Contains(u.Deleted, s.namespacedName):
		ok = false
	default:
		return nil
	}
	if !ok || directive.Incarnation != s.cfg.Incarnation {
		s.drain.Follow(time.Now(), nil)
		return nil
	}
	s.log.Info("The controller tells this server to move clients", "failover", directive.Failover, "drain", directive.Drain, "refuse", directive.RefuseNewClients, "count", directive.ClientsToMove, "rate", directive.ClientsPerSecond)
	s.drain.Follow(time.Now(), &directive)
	return nil
}

// runDrain redirects clients to other servers as the current directive requires, until the context ends.
func (s *Server) runDrain(ctx context.Context) error {
	var tick timing.Ticker
	var stall stallGuard
	for {
		interval := session.TickLength // the server wakes every tick anyway
		if s.drain.MovesClients() {
			interval = load.MoveEvery
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.drain.Wake:
			stall = stallGuard{} // the directive was just read, so the watch needn't catch up
		case <-tick.Next(interval):
			s.recentMoves.forgetOld(s.clock.Stamp().Tick)
		}
		if now := time.Now(); !stall.shouldWait(now) {
			s.redirectClients(s.drain.Next(now, s.movableClients))
		}
	}
}

// If at least processStallThreshold passes between two batches of redirects, stallGuard assumes that this process has
// stalled.
const processStallThreshold = 10 * load.MoveEvery

// stallGuard delays the first redirects after a stall of this process, so that the watch can catch up. The
// controller may have stopped the move meanwhile, for example because the other servers are late too. The
// server would otherwise redirect a whole second's worth of clients before it learns that.
type stallGuard struct{ lastCallAt, waitUntil time.Time }

// shouldWait reports whether the next batch must wait. It never waits twice in a row, so that a server that
// keeps stalling still sends its clients away.
func (g *stallGuard) shouldWait(now time.Time) bool {
	if g.waitUntil.IsZero() && !g.lastCallAt.IsZero() && now.Sub(g.lastCallAt) >= processStallThreshold {
		g.waitUntil = now.Add(load.MoveEvery)
	}
	g.lastCallAt = now
	if now.Before(g.waitUntil) {
		return true
	}
	g.waitUntil = time.Time{}
	return false
}

// redirectClients tells clients to move to other servers. A connected client gets a DISCONNECT with the new
// server's address. A client that uses only UDP is marked, and gets the redirect in the response to its next
// datagram.
func (s *Server) redirectClients(moves []load.Move) {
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
			UserProperties: refusal{serverHints: p.reachableServers(s.redirectServerHints(m))}.userProperties(),
		})
		s.metrics.redirectedClients.Inc()
	}
}

// redirectServerHints returns the servers that a redirected client may use, beginning with the server that
// was chosen for it.
func (s *Server) redirectServerHints(m load.Move) []wire.ServerHint {
	loads := map[string]int{}
	for _, h := range s.serverDirectory.mqttServerHints() {
		loads[h.Address] = h.Load
	}
	var l []wire.ServerHint
	for _, t := range m.Targets {
		l = append(l, wire.ServerHint{Address: t.Address, Load: loads[t.Address]})
	}
	if m.Target.Address == "" {
		return l
	}
	return moveAddressToFront(m.Target.Address, l)
}

// movableClients returns the clients that can be redirected. Node agents and subscribe-only clients are
// included only if includeAll is true. Otherwise only some clients have to move, and recentMoves chooses them.
func (s *Server) movableClients(includeAll bool) []load.DrainedClient {
	var l []load.DrainedClient
	s.sessions.Each(func(v session.View[clientPeer]) bool {
		if !s.canRedirect(v) {
			return true
		}
		c := load.DrainedClient{Class: v.Class, ID: v.Client, Arrival: v.Arrival}
		if v.Link != nil {
			if !includeAll && (v.Link.presenceRules.Kind != presences.Clients || v.Class.Viewer) {
				return true
			}
			c.Connection = v.Link
		}
		l = append(l, c)
		return true
	})
	if includeAll {
		return l
	}
	return s.recentMoves.leastMovedFirst(l)
}

// canRedirect reports whether the server can redirect a client, and hasn't done so yet.
func (s *Server) canRedirect(v session.View[clientPeer]) bool {
	if v.Link == nil {
		return v.ByDatagram && !s.isRedirectActive(v.Told)
	}
	return (!v.Class.Probe || v.Class.Viewer) && !v.Link.isClosing.Load()
}

// isRedirectActive reports whether the controller's directive with this number is still in effect. If it
// isn't, the clients that were redirected because of that directive may stay.
func (s *Server) isRedirectActive(directiveNumber uint16) bool {
	return directiveNumber == load.ServerEnds && s.isShuttingDown.Load() || s.drain.IsDirectiveActive(directiveNumber)
}

// Leaving implements load.Connection.
func (p *clientPeer) Leaving() bool { return p.isClosing.Load() }
