package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// announceEvery is how often the server's record is written at most. It is written only when
// it changes.
const announceEvery = 100 * time.Millisecond

// ErrReplaced means that another process has registered under the server's name.
var ErrReplaced = errors.New("another process has registered under this name")

// announce keeps the server's record in the store until the context ends, and removes it then.
// It closes registered when the record exists.
func (s *Server) announce(ctx context.Context, registered chan<- struct{}) error {
	for first := true; ; first = false {
		said, history := s.record(), s.cfg.Store.Rewinds()
		r, err := s.cfg.Store.Register(ctx, s.name, said)
		if err != nil {
			return err
		}
		if first {
			close(registered)
		} else {
			s.log.Info("The server is registered again")
		}
		if !s.keep(ctx, r, said) {
			s.unregister(r)
			return nil
		}
		s.clock.Distrust() // without the record, other servers may have taken over sessions
		s.log.Warn("The server's registration in etcd has expired")
		// If etcd was restored from a backup, the other process may be an earlier one, which has ended.
		if other := s.registered(ctx); other != "" && other != s.cfg.Incarnation && s.cfg.Store.Rewinds() == history {
			return fmt.Errorf("server: %s: %w: %s", s.name, ErrReplaced, other)
		}
	}
}

// registered returns the incarnation in the server's record, or an empty text. It reads the
// store, because the watch of the directory may not have seen the last change yet.
func (s *Server) registered(ctx context.Context) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return (<-s.cfg.Store.WatchServers(ctx)).Put[s.name].Incarnation
}

// keep updates the record when it changes. It returns true when the record is lost, and false when
// the context ends.
func (s *Server) keep(ctx context.Context, r *store.Registration, said record.Server) (lost bool) {
	tick := time.NewTicker(announceEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-r.Lost():
			return true
		case <-tick.C:
		}
		if now := s.record(); !reflect.DeepEqual(now, said) && r.Update(ctx, now) == nil {
			said = now
		}
	}
}

func (s *Server) unregister(r *store.Registration) {
	ctx, cancel := context.WithTimeout(context.Background(), endWithin)
	defer cancel()
	if err := r.Close(ctx); err != nil {
		s.log.Warn("The server's record couldn't be removed. It expires by itself", "error", err)
	}
}

// record returns the server's record for the store.
func (s *Server) record() record.Server {
	tick := s.clock.Stamp().Tick
	r := record.Server{
		Incarnation: s.cfg.Incarnation, Address: s.cfg.Advertise, Zone: s.cfg.Zone, Node: s.cfg.Node, Capacity: s.cfg.Capacity,
		QueueDelay: s.queueBand.Of(s.queueDelay(), tick),
		Takeovers:  s.recorder.Takeovers(), Drain: s.drain.Progress(), ShuttingDown: s.leaving.Load(), CatchingUp: s.recorder.Behind(),
		EndedSessions: int(s.left.Load()), ObserverBootTime: s.cfg.Observes, AdvisedIntervals: s.outcomes.says(), Duplicates: s.duplicates.says(time.Now()),
	}
	if r.Address == "" {
		r.Address = s.AddrTLS().String()
	}
	r.HTTPAddress, r.WebSocketAddress = s.beatsAddress(r.Address), s.cfg.AdvertiseWebSocket
	for _, c := range s.table.Classes() {
		if of, _ := s.cfg.Presences.Lookup(c.Namespace, c.Presence); c.Probe || of.Kind == presences.Nodes {
			continue // these aren't clients
		}
		r.Sessions = with(r.Sessions, c.Name(), c.Live())
		r.LateSessions = with(r.LateSessions, c.Name(), c.Late())
	}
	return r
}

// beatsAddress returns the address at which clients reach exactly this server by HTTP. By
// default, it has the host that is advertised for MQTT. It is empty if there is no such
// address.
func (s *Server) beatsAddress(advertised string) string {
	addr := s.AddrOf(transport.HTTPS)
	if addr == nil {
		addr = s.AddrOf(transport.HTTP)
	}
	if addr == nil || s.cfg.AdvertiseBeats != "" {
		return s.cfg.AdvertiseBeats
	}
	host, _, err := net.SplitHostPort(advertised)
	_, port, errPort := net.SplitHostPort(addr.String())
	if err != nil || errPort != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// with adds a number to a map that is nil while it is empty. Zeros are left out.
func with(m map[string]int, name string, n int) map[string]int {
	if n == 0 {
		return m
	}
	if m == nil {
		m = map[string]int{}
	}
	m[name] = n
	return m
}
