// Package server is Rollcall's heartbeat server. It holds the sessions of clients, answers their heartbeats,
// records in the store which clients are online, and redirects clients to other servers when the controller
// asks for it. It never decides that a server has failed.
//
// These packages do most of the work. None of them imports this one:
//
//   - transport carries bytes: TCP, TLS, WebSocket, HTTP, datagrams and the PROXY protocol.
//   - auth and access verify credentials.
//   - presences has the rules of Presence objects.
//   - session is the table of sessions, which finds silent clients.
//   - recorder writes sessions to the store.
//   - watch sends the state of clients to subscribers.
//   - drain decides which clients to redirect.
//   - refusals counts and logs refused clients, and vitals measures delays.
//
// This package connects them. A client's connection is a clientPeer (peer.go). Its first packet starts a
// session (connect.go). All other packets are heartbeats, and some carry data too (packets.go). Clients
// without MQTT use HTTP (http.go), and clients that save power may send datagrams (datagrams.go). A session
// can outlast its connection (disconnect.go).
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
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/server/watch"
)

// Server is one heartbeat server.
type Server struct {
	cfg            Config
	namespacedName string // "namespace/name"
	log            *slog.Logger
	metrics        *metrics
	refusalLog     *refusals.Log
	originPolicy   originPolicy
	// isAuthNonBlocking is true if the Authenticator never blocks. Event loops then call it directly instead
	// of in the background.
	isAuthNonBlocking bool

	listeners       *transport.Listeners
	udpHandler      *datagramHandler // nil unless Config.ListenUDP is set
	clock           *session.Clock
	sessions        *session.Table[clientPeer]
	sessionRecorder *recorder.Recorder
	watchHub        *watch.Hub
	drain           *load.Drain
	recentMoves     recentMoves

	responseTimes           load.ResponseTimes
	schedulerMonitor        *load.SchedulerDelay
	queueDelayLatencyBucket load.LatencyBucket // used only by the goroutine that runs maintainRegistration

	connectLimiter     *load.Connects
	serverDirectory    serverDirectory
	presenceRulesCache presences.Shared

	subscriptions         subscriptionSet
	tcpKeepAliveTrackers  tcpKeepAliveTrackerSet
	sessionUpdateThrottle sessionUpdateThrottle
	intervalAdvisor       *intervalAdvisor
	duplicateIDDetector   *duplicateIDDetector

	endedSessionCount   atomic.Int64 // how many clients went offline at this server
	activeReportWriters atomic.Int64
	largeSubscribes     atomic.Int64   // see maxLargeSubscribes
	backgroundTasks     sync.WaitGroup // goroutines that write reports or serve subscriptions

	runContext         atomic.Pointer[context.Context]
	isReady            atomic.Bool
	hasHadClients      atomic.Bool // agents and probes are none
	isShuttingDown     atomic.Bool // the server is draining before its shutdown, and accepts no clients
	isDisconnectingAll atomic.Bool // the server is closing all remaining connections, as the last step of its shutdown
}

// New creates a server and opens its listeners. Run starts it.
func New(cfg Config) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, namespacedName: cfg.Namespace + "/" + cfg.Name,
		log:              cfg.Logger.With("server", cfg.Namespace+"/"+cfg.Name),
		clock:            session.NewClock(nil),
		sessions:         session.NewTable[clientPeer](),
		drain:            load.NewDrain(),
		connectLimiter:   load.NewConnects(cfg.ConnectRate, cfg.ConnectBurst),
		schedulerMonitor: load.NewSchedulerDelay(),
	}
	if cfg.GapAfter > 0 {
		s.clock.SetGapThreshold(cfg.GapAfter)
	}
	s.serverDirectory.localServerName = s.namespacedName
	if a, ok := cfg.Authenticator.(auth.Instant); ok {
		s.isAuthNonBlocking = a.Instant()
	}
	s.refusalLog = refusals.New(s.log, cfg.Registerer)
	s.intervalAdvisor = newIntervalAdvisor(cfg.Registerer)
	s.duplicateIDDetector = newDuplicateIDDetector(cfg.Registerer)
	s.responseTimes.Advance(s.clock.Stamp().Tick)
	var err error
	if s.originPolicy, err = newOriginPolicy(cfg.AllowedOrigins); err != nil {
		return nil, err
	}
	s.sessionRecorder, err = recorder.New(recorder.Config{
		Server: s.namespacedName, Incarnation: cfg.Incarnation, Store: cfg.Store,
		GapCount:            func() uint32 { return s.clock.Stamp().Gaps }, // use Stamp, because Clock.Gaps would miss a process stall that has only just ended
		SetPacketForwarding: s.forwardPacketsToRecorder, OnSessionLost: s.dropLostSession, MaxPendingWrites: 2 * cfg.Capacity,
		Retention: func(k record.SessionKey) time.Duration {
			p, _ := cfg.Presences.Lookup(k.Namespace, k.Presence)
			return p.Retention
		},
		MaySleep: func(k record.SessionKey) bool {
			p, _ := cfg.Presences.Lookup(k.Namespace, k.Presence)
			return p.KeepsLeaseOnDisconnect
		},
		Logger: s.log, Registerer: cfg.Registerer,
	})
	if err != nil {
		return nil, err
	}
	if s.watchHub, err = watch.New(watch.Config{Store: cfg.Store, Logger: cfg.Logger}); err != nil {
		return nil, err
	}
	cfg.Store.OnDataLoss(s.clock.ForceGap) // after etcd is restored from a backup, earlier packets no longer prove that a client is connected
	if err := s.openListeners(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.metrics = newMetrics(s, cfg.Registerer)
	return s, nil
}

// openListeners opens all listeners that have an address in the Config.
func (s *Server) openListeners() error {
	s.listeners = transport.New(transport.Config{
		Clock: s.clock, Revision: s.cfg.Store.Revision, Refusals: s.refusalLog, Observe: s.responseTimes.Observe, TLS: s.cfg.TLS, Loops: s.cfg.Loops,
		MaxConnections: s.cfg.MaxConnections, PerAddress: s.cfg.ConnectionsPerAddress,
		WebSocketPing: s.cfg.WebSocketPing, AllowPage: s.allowWebSocketOrigin, Faults: s.cfg.Faults,
	})
	httpHandler, balancedTLS := s.heartbeatHandler(), s.cfg.ListenTLS != ""
	for _, l := range []struct {
		name   transport.Listener
		secure bool
		listen func(name transport.Listener, address string, o transport.Options, secure bool) error
	}{
		{transport.Plain, false, s.listeners.Listen},
		{transport.TLS, true, s.listeners.Listen},
		{transport.Balanced, balancedTLS, s.listeners.Listen},
		{transport.WebSocket, false, s.listeners.ListenWebSocket},
		{transport.WebSocketTLS, true, s.listeners.ListenWebSocket},
		{transport.BalancedWebSocket, balancedTLS, s.listeners.ListenWebSocket},
		{transport.HTTP, false, s.httpListenFunc(httpHandler)},
		{transport.HTTPS, true, s.httpListenFunc(httpHandler)},
		{transport.BalancedHTTP, balancedTLS, s.httpListenFunc(httpHandler)},
	} {
		if address := s.cfg.listenAddress(l.name); address != "" {
			if err := l.listen(l.name, address, s.cfg.Listeners[l.name], l.secure); err != nil {
				return err
			}
		}
	}
	if s.cfg.ListenUDP == "" {
		return nil
	}
	var err error
	s.udpHandler, err = newDatagramHandler(s)
	return err
}

func (s *Server) httpListenFunc(h http.Handler) func(transport.Listener, string, transport.Options, bool) error {
	return func(name transport.Listener, address string, o transport.Options, secure bool) error {
		return s.listeners.ListenHTTP(name, address, o, secure, h)
	}
}

// AddrOf returns the local address of the named listener, or nil if that listener is disabled.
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
	if s.udpHandler == nil {
		return nil
	}
	return net.UDPAddrFromAddrPort(s.udpHandler.socket.Addr())
}

// Close closes the server's listeners. It is needed only if Run is never called, because Run closes them
// itself.
func (s *Server) Close() error {
	err := s.listeners.Close()
	if s.udpHandler != nil {
		err = errors.Join(err, s.udpHandler.socket.Close())
	}
	return err
}

// Ready returns nil once clients can connect, and otherwise the reason why they can't. It stays
// nil if the store fails later, because heartbeats are still answered.
func (s *Server) Ready() error {
	if !s.isReady.Load() {
		return errors.New("the server is not registered yet")
	}
	if !s.hasSyncedPresences() {
		return errors.New("Presences are not known yet")
	}
	return nil
}

func (s *Server) hasSyncedPresences() bool {
	y, ok := s.cfg.Presences.(interface{ Synced() bool })
	return !ok || y.Synced()
}

// Run serves clients until the context ends. Then it redirects them to other servers (reason code 0x9C), at
// the rate Config.DrainRate and for at most Config.DrainFor. After that, it disconnects the remaining clients
// (0x8B). Finally it removes its record, so that other servers can take over the sessions.
func (s *Server) Run(ctx context.Context) error {
	defer func() { _ = s.Close() }()
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	group, work := errgroup.WithContext(work)
	s.runContext.Store(&work)
	accepting, stopAccepting := context.WithCancel(work)
	defer stopAccepting()

	registered := make(chan struct{})
	for _, part := range []func(context.Context) error{
		s.sessionRecorder.Run, s.watchServers, s.watchDirectives, s.runSessionExpiry, s.runTCPKeepAliveChecks, s.runDrain, s.runRevalidation,
		func(ctx context.Context) error { return s.maintainRegistration(ctx, registered) },
		func(context.Context) error { return s.serve(accepting, registered) },
	} {
		group.Go(func() error { return ignoreContextError(work, part(work)) })
	}
	group.Go(func() error {
		select {
		case <-work.Done(): // another goroutine of the group has failed
			s.isReady.Store(false)
			s.disconnectAll(mqtt.ServerDisconnect{Reason: mqtt.ServerShuttingDown})
			return nil
		case <-ctx.Done():
		}
		s.isReady.Store(false)
		s.drainBeforeShutdown(work)
		stopAccepting()
		s.disconnectAndFlush()
		stop()
		return nil
	})
	err := group.Wait()
	s.backgroundTasks.Wait()
	return err
}

// serve accepts clients once the server is registered.
func (s *Server) serve(ctx context.Context, registered <-chan struct{}) error {
	for _, ready := range []<-chan struct{}{s.sessionRecorder.WatchStarted(), registered} {
		select {
		case <-ctx.Done():
			return nil
		case <-ready:
		}
	}
	s.isReady.Store(true)
	s.log.Info("Clients can connect", "address", s.Addr().String(), "incarnation", s.cfg.Incarnation)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.listeners.Run(ctx, s.newPeer) })
	if s.udpHandler != nil {
		group.Go(func() error { return s.udpHandler.socket.Run(ctx, s.udpHandler.handle) })
	}
	return group.Wait()
}

func (s *Server) newPeer(l transport.Link) transport.Peer { return &clientPeer{server: s, link: l} }

// shutdownWriteTimeout limits how long a server may write its last changes when it shuts down.
const shutdownWriteTimeout = transport.EndWithin

// disconnectAndFlush disconnects all clients and writes the pending changes to the store.
func (s *Server) disconnectAndFlush() {
	s.disconnectAll(mqtt.ServerDisconnect{Reason: mqtt.ServerShuttingDown})
	s.recordSessionUpdates(s.sessionUpdateThrottle.takeAll())
	ctx, cancel := context.WithTimeout(context.Background(), shutdownWriteTimeout)
	defer cancel()
	if err := s.sessionRecorder.Flush(ctx); err != nil {
		s.log.Warn("Some sessions weren't written before the end", "error", err, "waiting", s.sessionRecorder.PendingWrites())
	}
}

// disconnectAll disconnects every client that has a session. Clients that finish connecting after this call
// are disconnected too.
func (s *Server) disconnectAll(g mqtt.ServerDisconnect) {
	s.isDisconnectingAll.Store(true)
	hints := s.serverDirectory.mqttServerHints()
	s.sessions.Each(func(v session.View[clientPeer]) bool {
		if v.Link != nil {
			g.UserProperties = refusal{serverHints: v.Link.reachableServers(hints)}.userProperties()
			v.Link.sendDisconnect(g)
		}
		return true
	})
}

// ignoreContextError returns nil if err was caused by the end of ctx, and returns err otherwise.
func ignoreContextError(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// serverContext returns a context that ends when Run ends, or the background context before Run.
func (s *Server) serverContext() context.Context {
	if c := s.runContext.Load(); c != nil {
		return *c
	}
	return context.Background()
}

// forwardPacketsToRecorder starts or stops passing a client's packets to the session recorder, which needs
// them as proof that the client is connected.
func (s *Server) forwardPacketsToRecorder(key record.SessionKey, on bool) {
	s.sessions.Attend(s.sessionClassOf(key), key.Client, on)
}

func (s *Server) sessionClassOf(key record.SessionKey) *session.Class {
	return s.sessions.Class(key.Namespace, key.Presence, false)
}

// dropLostSession ends a session that this server no longer owns, for example because another server has
// taken it over, and disconnects the client.
func (s *Server) dropLostSession(key record.SessionKey, arrival uint64, loss recorder.LossReason) {
	v, ok := s.sessions.Drop(s.sessionClassOf(key), key.Client, arrival)
	if !ok || v.Link == nil {
		return
	}
	v.Link.logDebugForClient(v.Client, "Session was lost", "why", loss.String())
	s.trackRemoteTakeover(key, v.Link, loss)
	switch loss {
	case recorder.LossUnproven:
		v.Link.sendAndClose(nil) // close without DISCONNECT, so that the client reconnects at once
	case recorder.LossOtherPrincipal:
		s.refusalLog.Count(refusals.Principal)
		v.Link.sendDisconnect(mqtt.ServerDisconnect{Reason: mqtt.NotAuthorized, ReasonString: clientIDInUseRefusal.detail})
	default:
		v.Link.sendDisconnect(mqtt.ServerDisconnect{Reason: mqtt.SessionTakenOver})
	}
}

// runSessionExpiry ends the sessions of clients that were silent for too long. It checks once per tick, until
// the context ends. While servers are late, clients get more time (lateness.go).
func (s *Server) runSessionExpiry(ctx context.Context) error {
	var tick timing.Ticker
	var silent []session.View[clientPeer]
	gaps, sampledAt := s.clock.Gaps(), s.clock.Stamp().Tick
	lateness := newLatenessTracker(s.cfg.GapAfter, sampledAt)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.Next(session.TickLength):
		}
		now := s.clock.Advance()
		if now.Gaps != gaps {
			gaps = now.Gaps
			s.log.Warn("This process was suspended, or cut off from etcd. Its clients have their whole time again to send a heartbeat")
		}
		s.responseTimes.Advance(now.Tick)
		if now.Tick-sampledAt >= load.Second {
			sampledAt = now.Tick
			s.schedulerMonitor.Sample()
		}
		silent = s.sessions.ExpireSilent(now.Tick, s.excusesAt(now.Tick, lateness), silent)
		at := time.Now()
		for _, v := range silent {
			s.expireSession(v, at, now.Tick)
		}
		s.recordSessionUpdates(s.sessionUpdateThrottle.takeDue(now.Tick))
	}
}

// expireSession ends the session of a client that was silent for too long.
func (s *Server) expireSession(v session.View[clientPeer], now time.Time, tick session.Tick) {
	s.metrics.expiredSessions.Inc()
	disconnect := mqtt.ServerDisconnect{Reason: mqtt.KeepAliveTimeout}
	if !v.Class.Probe {
		key := sessionKeyOf(v.Class, v.Client)
		s.recordSessionUpdates(s.sessionUpdateThrottle.takeForClient(key))
		s.sessionRecorder.RecordEnd(recorder.EndEvent{
			Key: key, ArrivalNumber: v.Arrival, Reason: expiryReason(v), At: now, LastSeen: now.Add(-time.Duration(tick-v.LastBeat) * session.TickLength),
		})
		if found, known := s.cfg.Presences.Lookup(v.Class.Namespace, v.Class.Presence); known && found.Kind == presences.Clients {
			s.endedSessionCount.Add(1)
			if found.MaxSkew > 0 {
				disconnect.ReasonString = fmt.Sprintf("no heartbeat with a signature from within %v of the server's time: if the client sent some, set its clock", found.MaxSkew)
			}
		}
	}
	if v.Link != nil {
		v.Link.logDebugForClient(v.Client, "Client was silent for too long")
		v.Link.sendDisconnect(disconnect)
	}
}

func (s *Server) watchServers(ctx context.Context) error {
	for u := range s.cfg.Store.WatchServers(ctx) {
		s.serverDirectory.updateServers(u)
	}
	return nil
}
