package server

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// drainTimeReserveFraction is the fraction of Config.DrainFor that is left unused when the redirect rate
	// is computed, as a reserve for clients that receive their redirect late.
	drainTimeReserveFraction = 0.2
	// shutdownDrainStartDelay is how long a terminating server waits before it redirects its clients. During
	// this time the Service may still route to the server, so redirected clients could come back.
	shutdownDrainStartDelay = time.Second
	// On shutdown, the server spreads its redirects over at least minShutdownDrainTime. A server with few
	// clients finishes sooner, because it redirects at least minShutdownDrainRate clients per second.
	minShutdownDrainTime = 10 * time.Second
	minShutdownDrainRate = 20
)

// drainBeforeShutdown gradually redirects all clients to other servers, so that those servers aren't
// overloaded. It returns when all clients have gone, when there is no other server, or after Config.DrainFor.
func (s *Server) drainBeforeShutdown(ctx context.Context) {
	if s.cfg.DrainFor <= 0 || s.sessions.Live() == 0 || len(s.serverDirectory.mqttServerHints()) == 0 {
		return
	}
	s.isShuttingDown.Store(true)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DrainFor)
	defer cancel()
	_ = timing.Sleep(ctx, min(shutdownDrainStartDelay, s.cfg.DrainFor/4))
	clients, within := float64(s.sessions.Live()), s.cfg.DrainFor.Seconds()*(1-drainTimeReserveFraction)
	rate := max(min(s.cfg.DrainRate, max(clients/minShutdownDrainTime.Seconds(), minShutdownDrainRate)), clients/within)
	s.log.Info("The server is about to end, and tells its clients to use other servers", "clients", clients, "rate", rate, "within", s.cfg.DrainFor)
	d, startedAt := load.NewDrain(), time.Now()
	tick := time.NewTicker(load.MoveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			s.log.Warn("Some clients weren't told in time to use another server", "clients", s.countClientsToRedirect())
			return
		case <-tick.C:
		}
		now := time.Now()
		var targets []record.MoveTarget
		for _, h := range s.serverDirectory.mqttServerHints() {
			targets = append(targets, record.MoveTarget{Server: h.Address, Address: h.Address, Weight: 101 - h.Load})
		}
		if len(targets) == 0 || now.Sub(startedAt) > load.SearchEvery && s.countClientsToRedirect() == 0 {
			return
		}
		d.Follow(now, &record.Directive{Failover: "end", Drain: true, ClientsPerSecond: rate, Targets: targets})
		moves := d.Next(now, s.movableClients)
		for i := range moves {
			moves[i].By = load.ServerEnds
		}
		s.redirectClients(moves)
	}
}

// countClientsToRedirect counts the clients that haven't received their redirect yet.
func (s *Server) countClientsToRedirect() int {
	n := 0
	s.sessions.Each(func(v session.View[clientPeer]) bool {
		if s.canRedirect(v) || v.Link == nil && v.ByDatagram && !v.Heard {
			n++
		}
		return true
	})
	return n
}

// checkNotShuttingDown refuses a new client if the server is shutting down.
func (s *Server) checkNotShuttingDown() *refusal {
	if !s.isShuttingDown.Load() {
		return nil
	}
	r := &refusal{cause: refusals.Draining, reasonCode: mqtt.ServerShuttingDown, detail: "the server is about to end: use another one", serverHints: s.serverDirectory.mqttServerHints()}
	if len(r.serverHints) > 0 {
		r.reasonCode, r.redirectAddress = mqtt.UseAnotherServer, r.serverHints[0].Address
	}
	return r
}
