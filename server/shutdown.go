package server

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// shutdownDrainMargin is the share of Config.DrainFor that is reserved for clients that receive their
	// redirect late.
	shutdownDrainMargin = 0.2
	// shutdownDrainDelay is how long new clients are refused before the connected clients are redirected. The
	// Service may route to this server until then, and would send them back.
	shutdownDrainDelay = time.Second
	// minShutdownDrainTime is the shortest time over which the server spreads the redirects of many clients.
	// minShutdownDrainRate, in clients per second, keeps a drain of few clients from taking that long.
	minShutdownDrainTime = 10 * time.Second
	minShutdownDrainRate = 20
)

// drainBeforeShutdown redirects all clients to other servers, at a rate that those can handle. It returns
// when all clients have gone, when there is no other server, or after Config.DrainFor.
func (s *Server) drainBeforeShutdown(ctx context.Context) {
	if s.cfg.DrainFor <= 0 || s.sessions.Live() == 0 || len(s.directory.hints()) == 0 {
		return
	}
	s.isShuttingDown.Store(true)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DrainFor)
	defer cancel()
	_ = timing.Sleep(ctx, min(shutdownDrainDelay, s.cfg.DrainFor/4))
	clients, within := float64(s.sessions.Live()), s.cfg.DrainFor.Seconds()*(1-shutdownDrainMargin)
	rate := max(min(s.cfg.DrainRate, max(clients/minShutdownDrainTime.Seconds(), minShutdownDrainRate)), clients/within)
	s.log.Info("The server is about to end, and tells its clients to use other servers", "clients", clients, "rate", rate, "within", s.cfg.DrainFor)
	d, startedAt := drain.New(), time.Now()
	tick := time.NewTicker(drain.MoveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			s.log.Warn("Some clients weren't told in time to use another server", "clients", s.countUnredirected())
			return
		case <-tick.C:
		}
		now := time.Now()
		var targets []record.MoveTarget
		for _, h := range s.directory.hints() {
			targets = append(targets, record.MoveTarget{Server: h.Address, Address: h.Address, Weight: 101 - h.Load})
		}
		if len(targets) == 0 || now.Sub(startedAt) > drain.SearchEvery && s.countUnredirected() == 0 {
			return
		}
		d.Follow(now, &record.Directive{Failover: "end", Drain: true, Rate: rate, Targets: targets})
		moves := d.Next(now, s.movableClients)
		for i := range moves {
			moves[i].By = drain.ServerEnds
		}
		s.redirectClients(moves)
	}
}

// countUnredirected counts the clients that haven't received their redirect yet.
func (s *Server) countUnredirected() int {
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
	r := &refusal{cause: refusals.Draining, reasonCode: mqtt.ServerShuttingDown, detail: "the server is about to end: use another one", serverHints: s.directory.hints()}
	if len(r.serverHints) > 0 {
		r.reasonCode, r.serverReference = mqtt.UseAnotherServer, r.serverHints[0].Address
	}
	return r
}
