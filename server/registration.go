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
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// serverRecordUpdateInterval is the shortest time between two writes of the server's record. The record is written
// only when it changes.
const serverRecordUpdateInterval = 100 * time.Millisecond

// ErrReplaced means that another process has registered under the server's name.
var ErrReplaced = errors.New("another process has registered under this name")

// maintainRegistration keeps the server registered in the store until the context ends, and then removes the
// server's record. It closes the channel registered after the first successful registration.
func (s *Server) maintainRegistration(ctx context.Context, registered chan<- struct{}) error {
	for first := true; ; first = false {
		written, restoreCount := s.buildServerRecord(), s.cfg.Store.DataLossCount()
		r, err := s.cfg.Store.RegisterServer(ctx, s.namespacedName, written)
		if err != nil {
			return err
		}
		if first {
			close(registered)
		} else {
			s.log.Info("The server is registered again")
		}
		if !s.updateRecordWhileRegistered(ctx, r, written) {
			s.unregister(r)
			return nil
		}
		s.clock.ForceGap() // while the registration was lost, other servers may have taken over sessions
		s.log.Warn("The server's registration in etcd has expired")
		// Stop if another process has registered under this server's name. Skip the check after etcd was
		// restored from a backup, because the restored record may name an old process that no longer runs.
		if other := s.registeredIncarnation(ctx); other != "" && other != s.cfg.Incarnation && s.cfg.Store.DataLossCount() == restoreCount {
			return fmt.Errorf("server: %s: %w: %s", s.namespacedName, ErrReplaced, other)
		}
	}
}

// registeredIncarnation returns the ID of the process that is registered under this server's name, or an
// empty string. It reads from the store, because the cache in serverDirectory may be stale.
func (s *Server) registeredIncarnation(ctx context.Context) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return (<-s.cfg.Store.WatchServers(ctx)).Put[s.namespacedName].Incarnation
}

// updateRecordWhileRegistered writes the server's record whenever it changes. It returns true when the registration
// is lost, and false when the context ends.
func (s *Server) updateRecordWhileRegistered(ctx context.Context, r *store.ServerRegistration, written record.Server) (lost bool) {
	var tick timing.Ticker
	for {
		interval := serverRecordUpdateInterval
		if !s.hasHadClients.Load() {
			interval *= 4
		}
		select {
		case <-ctx.Done():
			return false
		case <-r.Lost():
			return true
		case <-tick.Next(interval):
		}
		if current := s.buildServerRecord(); !reflect.DeepEqual(current, written) && r.Update(ctx, current) == nil {
			written = current
		}
	}
}

func (s *Server) unregister(r *store.ServerRegistration) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownWriteTimeout)
	defer cancel()
	if err := r.Close(ctx); err != nil {
		s.log.Warn("The server's record couldn't be removed. It expires by itself", "error", err)
	}
}

// buildServerRecord builds the record that describes this server in the store.
func (s *Server) buildServerRecord() record.Server {
	tick := s.clock.Stamp().Tick
	r := record.Server{
		Incarnation: s.cfg.Incarnation, Address: s.cfg.Advertise, Zone: s.cfg.Zone, Node: s.cfg.Node, Capacity: s.cfg.Capacity,
		QueueDelayMillis: s.queueDelayLatencyBucket.Update(s.queueDelay(), tick), NewClientsWait: s.mayHaveUnrecordedClients(time.Now()),
		Takeovers: s.sessionRecorder.TakeoverCounts(), Drain: s.drain.Progress(), ShuttingDown: s.isShuttingDown.Load(), CatchingUpWithEtcd: s.sessionRecorder.IsCatchingUp(),
		EndedSessions: int(s.endedSessionCount.Load()), ObserverBootTime: s.cfg.Observes, AdvisedHeartbeatIntervals: s.intervalAdvisor.advisedIntervals(), DuplicateClientIDs: s.duplicateIDDetector.currentDuplicates(time.Now()),
	}
	if r.Address == "" {
		r.Address = s.AddrTLS().String()
	}
	r.HTTPAddress, r.WebSocketAddress = s.advertisedHTTPAddress(r.Address), s.cfg.AdvertiseWebSocket
	for _, c := range s.sessions.Classes() {
		presence, _ := s.cfg.Presences.Lookup(c.Namespace, c.Presence)
		if presence.Kind == presences.Clients {
			s.hasHadClients.Store(true)
		}
		if c.Probe || presence.Kind == presences.Nodes {
			continue // probes and agents don't count as clients
		}
		r.Sessions = putNonZero(r.Sessions, c.Name(), c.Live())
		r.LateSessions = putNonZero(r.LateSessions, c.Name(), c.Late())
	}
	return r
}

// advertisedHTTPAddress returns the address at which HTTP clients reach this particular server, or an empty
// string if there is none. By default it combines the advertised MQTT host with the port of the HTTP
// listener.
func (s *Server) advertisedHTTPAddress(advertised string) string {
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

// putNonZero sets m[name] to n unless n is 0, and returns m. It allocates m if m is nil.
func putNonZero(m map[string]int, name string, n int) map[string]int {
	if n == 0 {
		return m
	}
	if m == nil {
		m = map[string]int{}
	}
	m[name] = n
	return m
}
