// Package server is Rollcall's heartbeat server. It has the sessions of clients, answers their
// heartbeats, records in the store which clients are online, and sends clients to other servers
// when the controller asks for it. It never decides that a server has failed.
//
// These packages do most of the work. None of them imports this one:
//
//   - transport carries bytes: TCP, TLS, WebSocket, HTTP, datagrams and the PROXY protocol.
//   - auth and access verify credentials.
//   - presences has the rules of Presence objects.
//   - session is the table of sessions, which finds silent clients.
//   - record writes sessions to the store.
//   - watch tells subscribers about clients.
//   - drain decides which clients to send elsewhere.
//   - refusals counts and logs refused clients, and vitals measures delays.
//
// This package connects them. A client's connection is a peer (peer.go). Its first packet
// begins a session (connect.go), all others are heartbeats, and some carry more (packets.go).
// Clients without MQTT use HTTP (http.go), and clients that save power may send datagrams
// (datagrams.go).
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/server/vitals"
	"github.com/rollcall-dev/rollcall/server/watch"
)

// Server is one heartbeat server.
type Server struct {
	cfg      Config
	name     string // "namespace/name"
	log      *slog.Logger
	metrics  *metrics
	refusals *refusals.Log
	origins  origins
	// instant: the Authenticator never blocks.
	instant bool

	listeners *transport.Listeners
	datagrams *datagrams // nil: ListenUDP isn't set
	clock     *session.Clock
	table     *session.Table[peer]
	recorder  *recorder.Recorder
	hub       *watch.Hub
	drain     *drain.Drain

	answers   vitals.Answers
	scheduler *vitals.Scheduler
	queueBand vitals.Band // belongs to announce

	admission *admission
	directory directory
	shared    presences.Shared

	watchers     watchers
	lifelines    lifelines
	descriptions descriptions
	outcomes     *outcomes
	duplicates   *duplicates

	left       atomic.Int64 // sessions of clients that went offline here
	reporters  atomic.Int64
	background sync.WaitGroup // reports and subscriptions

	running atomic.Pointer[context.Context]
	ready   atomic.Bool
	leaving atomic.Bool // the server is about to end, and accepts no clients
	ending  atomic.Bool // the server disconnects all clients
}

// New creates a server and opens its listeners. Run starts it.
func New(cfg Config) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, name: cfg.Namespace + "/" + cfg.Name,
		log:       cfg.Logger.With("server", cfg.Namespace+"/"+cfg.Name),
		clock:     session.NewClock(nil),
		table:     session.NewTable[peer](),
		drain:     drain.New(),
		admission: newAdmission(cfg.ConnectRate, cfg.ConnectBurst),
		scheduler: vitals.NewScheduler(),
	}
	if cfg.GapAfter > 0 {
		s.clock.Tolerate(cfg.GapAfter)
	}
	s.directory.self = s.name
	if a, ok := cfg.Authenticator.(auth.Instant); ok {
		s.instant = a.Instant()
	}
	s.refusals = refusals.New(s.log, cfg.Registerer)
	s.outcomes = newOutcomes(cfg.Registerer)
	s.duplicates = newDuplicates(cfg.Registerer)
	s.answers.Advance(s.clock.Stamp().Tick)
	var err error
	if s.origins, err = newOrigins(cfg.AllowedOrigins); err != nil {
		return nil, err
	}
	s.recorder, err = recorder.New(recorder.Config{
		Server: s.name, Incarnation: cfg.Incarnation, Store: cfg.Store,
		Gaps:   func() uint32 { return s.clock.Stamp().Gaps }, // Stamp also notices a new gap
		Attend: s.attend, Lost: s.lost, Limit: 2 * cfg.Capacity,
		Retention: func(k record.SessionKey) time.Duration {
			p, _ := cfg.Presences.Lookup(k.Namespace, k.Presence)
			return p.Retention
		},
		Logger: s.log, Registerer: cfg.Registerer,
	})
	if err != nil {
		return nil, err
	}
	if s.hub, err = watch.New(watch.Config{Store: cfg.Store, Logger: cfg.Logger}); err != nil {
		return nil, err
	}
	cfg.Store.OnDataLoss(s.clock.Distrust) // after a restore, older packets don't prove that a client is still here
	if err := s.listen(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.metrics = newMetrics(s, cfg.Registerer)
	return s, nil
}

// listen opens the listeners.
func (s *Server) listen() error {
	s.listeners = transport.New(transport.Config{
		Clock: s.clock, Revision: s.cfg.Store.Revision, Refusals: s.refusals, Observe: s.answers.Observe, TLS: s.cfg.TLS, Loops: s.cfg.Loops,
		MaxConnections: s.cfg.MaxConnections, PerAddress: s.cfg.ConnectionsPerAddress,
		WebSocketPing: s.cfg.WebSocketPing, AllowPage: s.allowPage, Faults: s.cfg.Faults,
	})
	beats, balancedTLS := s.beatsHandler(), s.cfg.ListenTLS != ""
	for _, l := range []struct {
		name   transport.Listener
		secure bool
		over   func(name transport.Listener, address string, o transport.Options, secure bool) error
	}{
		{transport.Plain, false, s.listeners.Listen},
		{transport.TLS, true, s.listeners.Listen},
		{transport.Balanced, balancedTLS, s.listeners.Listen},
		{transport.WebSocket, false, s.listeners.ListenWebSocket},
		{transport.WebSocketTLS, true, s.listeners.ListenWebSocket},
		{transport.BalancedWebSocket, balancedTLS, s.listeners.ListenWebSocket},
		{transport.HTTP, false, s.listenBeats(beats)},
		{transport.HTTPS, true, s.listenBeats(beats)},
		{transport.BalancedHTTP, balancedTLS, s.listenBeats(beats)},
	} {
		if address := s.cfg.address(l.name); address != "" {
			if err := l.over(l.name, address, s.cfg.Listeners[l.name], l.secure); err != nil {
				return err
			}
		}
	}
	if s.cfg.ListenUDP == "" {
		return nil
	}
	var err error
	s.datagrams, err = newDatagrams(s)
	return err
}

func (s *Server) listenBeats(h http.Handler) func(transport.Listener, string, transport.Options, bool) error {
	return func(name transport.Listener, address string, o transport.Options, secure bool) error {
		return s.listeners.ListenHTTP(name, address, o, secure, h)
	}
}

// AddrOf returns where a listener listens, or nil.
func (s *Server) AddrOf(name transport.Listener) net.Addr { return s.listeners.Addr(name) }

// Addr returns where the server listens for MQTT over plain TCP, or else over TLS.
func (s *Server) Addr() net.Addr { return s.listeners.Addr("") }

// AddrTLS returns where the server listens for MQTT over TLS, or else over plain TCP.
func (s *Server) AddrTLS() net.Addr {
	if a := s.AddrOf(transport.TLS); a != nil {
		return a
	}
	return s.Addr()
}

// AddrUDP returns where the server receives datagrams, or nil.
func (s *Server) AddrUDP() net.Addr {
	if s.datagrams == nil {
		return nil
	}
	return net.UDPAddrFromAddrPort(s.datagrams.socket.Addr())
}

// Close closes the listeners of a server if Run was never called.
func (s *Server) Close() error {
	err := s.listeners.Close()
	if s.datagrams != nil {
		err = errors.Join(err, s.datagrams.socket.Close())
	}
	return err
}

// Ready returns nil once clients can connect, and otherwise the reason why they can't. It stays
// nil if the store fails later, because heartbeats are still answered.
func (s *Server) Ready() error {
	if !s.ready.Load() {
		return errors.New("the server is not registered yet")
	}
	if !s.knowsPresences() {
		return errors.New("Presences are not known yet")
	}
	return nil
}

func (s *Server) knowsPresences() bool {
	y, ok := s.cfg.Presences.(interface{ Synced() bool })
	return !ok || y.Synced()
}

// Run serves clients until the context ends. Then it tells them to use other servers (reason
// code 0x9C), at the rate Config.DrainRate and for at most Config.DrainFor. After that, it
// disconnects the remaining clients (0x8B). Finally it removes its record, so that other
// servers can take over the sessions.
func (s *Server) Run(ctx context.Context) error {
	defer func() { _ = s.Close() }()
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	group, work := errgroup.WithContext(work)
	s.running.Store(&work)
	accepting, stopAccepting := context.WithCancel(work)
	defer stopAccepting()

	registered := make(chan struct{})
	for _, part := range []func(context.Context) error{
		s.recorder.Run, s.watchServers, s.watchDirectives, s.patrol, s.watchLifelines, s.move, s.revalidate,
		func(ctx context.Context) error { return s.announce(ctx, registered) },
		func(context.Context) error { return s.serve(accepting, registered) },
	} {
		group.Go(func() error { return ignoreEnd(work, part(work)) })
	}
	group.Go(func() error {
		select {
		case <-work.Done(): // a part has failed
			s.ready.Store(false)
			s.disconnectAll(mqtt.Goodbye{Reason: mqtt.ServerShuttingDown})
			return nil
		case <-ctx.Done():
		}
		s.ready.Store(false)
		s.sendAway(work)
		stopAccepting()
		s.end()
		stop()
		return nil
	})
	err := group.Wait()
	s.background.Wait()
	return err
}

// serve accepts clients once the server is registered.
func (s *Server) serve(ctx context.Context, registered <-chan struct{}) error {
	for _, ready := range []<-chan struct{}{s.recorder.Started(), registered} {
		select {
		case <-ctx.Done():
			return nil
		case <-ready:
		}
	}
	s.ready.Store(true)
	s.log.Info("Clients can connect", "address", s.Addr().String(), "incarnation", s.cfg.Incarnation)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.listeners.Run(ctx, s.accept) })
	if s.datagrams != nil {
		group.Go(func() error { return s.datagrams.socket.Run(ctx, s.datagrams.handle) })
	}
	return group.Wait()
}

func (s *Server) accept(l transport.Link) transport.Peer { return &peer{s: s, link: l} }

// endWithin limits how long a server may write its last changes when it shuts down.
const endWithin = transport.EndWithin

// end disconnects all clients and writes what isn't written yet.
func (s *Server) end() {
	s.disconnectAll(mqtt.Goodbye{Reason: mqtt.ServerShuttingDown})
	s.recordDescriptions(s.descriptions.rest())
	ctx, cancel := context.WithTimeout(context.Background(), endWithin)
	defer cancel()
	if err := s.recorder.Flush(ctx); err != nil {
		s.log.Warn("Some sessions weren't written before the end", "error", err, "waiting", s.recorder.Waiting())
	}
}

// disconnectAll disconnects all clients with a session, and those that get a session later.
func (s *Server) disconnectAll(g mqtt.Goodbye) {
	s.ending.Store(true)
	hints := s.directory.hints()
	s.table.Each(func(v session.View[peer]) bool {
		if v.Link != nil {
			g.User = refusal{servers: v.Link.reaches(hints)}.users()
			v.Link.goodbye(g)
		}
		return true
	})
}

// ignoreEnd returns err unless it only says that the context has ended.
func ignoreEnd(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// ctx returns a context for everything that ends with the server.
func (s *Server) ctx() context.Context {
	if c := s.running.Load(); c != nil {
		return *c
	}
	return context.Background()
}

// attend makes the server tell the recorder about a client's next packets. If on is false, it
// ends that.
func (s *Server) attend(key record.SessionKey, on bool) {
	s.table.Attend(s.classOf(key), key.Client, on)
}

func (s *Server) classOf(key record.SessionKey) *session.Class {
	return s.table.Class(key.Namespace, key.Presence, false)
}

// lost ends a session that the recorder couldn't keep.
func (s *Server) lost(key record.SessionKey, arrival uint64, why recorder.Loss) {
	v, ok := s.table.Drop(s.classOf(key), key.Client, arrival)
	if !ok || v.Link == nil {
		return
	}
	v.Link.logAbout(v.Client, "Session was lost", "why", why.String())
	s.takenElsewhere(key, v.Link, why)
	switch why {
	case recorder.Unproven:
		v.Link.bye(nil) // like a broken connection, so that the client reconnects at once
	case recorder.Foreign:
		s.refusals.Count(refusals.Principal)
		v.Link.goodbye(mqtt.Goodbye{Reason: mqtt.NotAuthorized, Text: otherPrincipal.detail})
	default:
		v.Link.goodbye(mqtt.Goodbye{Reason: mqtt.SessionTakenOver})
	}
}

// patrol ends the sessions of clients that were silent for too long, every tick.
func (s *Server) patrol(ctx context.Context) error {
	tick := time.NewTicker(session.TickLength)
	defer tick.Stop()
	var silent []session.View[peer]
	gaps, looked := s.clock.Gaps(), s.clock.Stamp().Tick
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		now := s.clock.Advance()
		if now.Gaps != gaps {
			gaps = now.Gaps
			s.log.Warn("This process was suspended, or cut off from etcd. Its clients have their whole time again to send a heartbeat")
		}
		s.answers.Advance(now.Tick)
		if now.Tick-looked >= vitals.Second {
			looked = now.Tick
			s.scheduler.Look()
		}
		silent = s.table.Patrol(now.Tick, s.clock.Woke(), silent)
		at := time.Now()
		for _, v := range silent {
			s.expire(v, at, now.Tick)
		}
		s.recordDescriptions(s.descriptions.over(now.Tick))
	}
}

// expire ends the session of a client that was silent for too long.
func (s *Server) expire(v session.View[peer], now time.Time, tick session.Tick) {
	s.metrics.expired.Inc()
	bye := mqtt.Goodbye{Reason: mqtt.KeepAliveTimeout}
	if !v.Class.Probe {
		key := keyOf(v.Class, v.Client)
		s.recordDescriptions(s.descriptions.last(key))
		s.recorder.Offline(key, v.Arrival, now, now.Add(-time.Duration(tick-v.LastBeat)*session.TickLength))
		if found, known := s.cfg.Presences.Lookup(v.Class.Namespace, v.Class.Presence); known && found.Kind == presences.Clients {
			s.left.Add(1)
			if found.MaxSkew > 0 {
				bye.Text = fmt.Sprintf("no heartbeat with a signature from within %v of the server's time: if the client sent some, set its clock", found.MaxSkew)
			}
		}
	}
	if v.Link != nil {
		v.Link.logAbout(v.Client, "Client was silent for too long")
		v.Link.goodbye(bye)
	}
}

func (s *Server) watchServers(ctx context.Context) error {
	for u := range s.cfg.Store.WatchServers(ctx) {
		s.directory.update(u)
	}
	return nil
}
