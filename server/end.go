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
	// endMargin is the share of Config.DrainFor that is kept for clients that learn late that
	// they must go.
	endMargin = 0.2
	// endLead is how long new clients are refused before the others are told to go. The Service
	// may route to this server until then, and would send them back.
	endLead = time.Second
	// endOver is the shortest time in which the server tells many clients to go. endFew is a
	// rate per second that is always allowed.
	endOver = 10 * time.Second
	endFew  = 20
)

// sendAway tells all clients to use other servers, at a rate that those can handle. It returns
// when all have gone, when there is no other server, or after Config.DrainFor.
func (s *Server) sendAway(ctx context.Context) {
	if s.cfg.DrainFor <= 0 || s.table.Live() == 0 || len(s.directory.hints()) == 0 {
		return
	}
	s.leaving.Store(true)
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DrainFor)
	defer cancel()
	_ = timing.Sleep(ctx, min(endLead, s.cfg.DrainFor/4))
	clients, within := float64(s.table.Live()), s.cfg.DrainFor.Seconds()*(1-endMargin)
	rate := max(min(s.cfg.DrainRate, max(clients/endOver.Seconds(), endFew)), clients/within)
	s.log.Info("The server is about to end, and tells its clients to use other servers", "clients", clients, "rate", rate, "within", s.cfg.DrainFor)
	d, begun := drain.New(), time.Now()
	tick := time.NewTicker(drain.MoveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			s.log.Warn("Some clients weren't told in time to use another server", "clients", s.untold())
			return
		case <-tick.C:
		}
		now := time.Now()
		var targets []record.MoveTarget
		for _, h := range s.directory.hints() {
			targets = append(targets, record.MoveTarget{Server: h.Address, Address: h.Address, Weight: 101 - h.Load})
		}
		if len(targets) == 0 || now.Sub(begun) > drain.SearchEvery && s.untold() == 0 {
			return
		}
		d.Follow(now, &record.Directive{Failover: "end", Drain: true, Rate: rate, Targets: targets})
		moves := d.Next(now, s.movable)
		for i := range moves {
			moves[i].By = drain.ServerEnds
		}
		s.tell(moves)
	}
}

// untold counts the clients that haven't learned yet that they must go.
func (s *Server) untold() int {
	n := 0
	s.table.Each(func(v session.View[peer]) bool {
		if s.canBeTold(v) || v.Link == nil && v.ByDatagram && !v.Heard {
			n++
		}
		return true
	})
	return n
}

// refuseNew refuses new clients if the server is about to end.
func (s *Server) refuseNew() *refusal {
	if !s.leaving.Load() {
		return nil
	}
	r := &refusal{why: refusals.Draining, reason: mqtt.ServerShuttingDown, detail: "the server is about to end: use another one", servers: s.directory.hints()}
	if len(r.servers) > 0 {
		r.reason, r.reference = mqtt.UseAnotherServer, r.servers[0].Address
	}
	return r
}
