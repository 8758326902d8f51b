package reporter

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// These are the heartbeat settings of the reporter's MQTT sessions. A Presence that tracks nodes adds a
	// grace period of half a second, so a server ends a session 2 s after its last heartbeat.
	heartbeatInterval      = 500 * time.Millisecond
	heartbeatAckTimeout    = 500 * time.Millisecond
	maxMissedHeartbeatAcks = 2

	// bestServerSearchTimeout is how long a disconnected session tries only the best-ranked servers (see
	// report.RankEndpoint). After that, it connects to any server.
	bestServerSearchTimeout = time.Second
)

// errServerAvoided ends an attempt to connect to a server that the session should avoid.
var errServerAvoided = errors.New("another server is a better place")

// errStarved ends an attempt to connect that the handshakePacer doesn't allow.
var errStarved = errors.New("too little CPU time for another handshake")

// reportSession is one of the two MQTT sessions through which a Reporter sends its reports.
type reportSession struct {
	client       *client.Client
	stateChanged chan struct{}

	mu                sync.Mutex
	lastDialedAddress string
	// resolvedAddresses maps each dialed address to the "ip:port" that it last connected to. Dialed addresses
	// are often DNS names, while Config.Endpoints has IP addresses.
	resolvedAddresses map[string]string
	// serverSearchStartedAt is when the session began to look for a server. It is zero while the session is
	// connected.
	serverSearchStartedAt time.Time
	bestServerSearch      bestServerSearch
	// needsReportResend is true from when the session connects to a server until it sends its first report
	// there.
	needsReportResend bool
}

// newReportSession creates session n and starts to connect it. exclude reports whether to avoid an address.
func newReportSession(cfg Config, n int, pacer *handshakePacer, exclude func(address string) bool) (*reportSession, error) {
	s := &reportSession{stateChanged: make(chan struct{}, 1), serverSearchStartedAt: time.Now(), resolvedAddresses: map[string]string{}}
	dialer := net.Dialer{}
	avoid := func(address string) bool {
		return s.wantsBestServer(time.Now()) && exclude(s.resolvedAddress(address))
	}
	c, err := client.New(client.Config{
		Servers:    cfg.Servers,
		Presence:   cfg.Presence,
		ClientID:   fmt.Sprintf("%s:%d", cfg.Node, n),
		Token:      cfg.Token,
		Interval:   heartbeatInterval,
		AlignTo:    heartbeatPhase(cfg.Node),
		AckTimeout: heartbeatAckTimeout,
		Misses:     maxMissedHeartbeatAcks,
		Exclude: func(address string) bool {
			return s.mustWait(pacer, time.Now()) || avoid(address)
		},
		OnEvent: s.handleEvent,
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			s.mu.Lock()
			s.lastDialedAddress = address
			s.mu.Unlock()
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			s.mu.Lock()
			s.resolvedAddresses[address] = conn.RemoteAddr().String()
			s.mu.Unlock()
			if avoid(address) {
				return nil, errors.Join(errServerAvoided, conn.Close())
			}
			if !s.tryStartHandshake(pacer, time.Now()) {
				return nil, errors.Join(errStarved, conn.Close())
			}
			if cfg.TLS == nil {
				return conn, nil
			}
			return certificate.ClientHandshake(ctx, conn, address, cfg.TLS())
		},
		Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	s.client = c
	return s, nil
}

// heartbeatPhase returns the time to which an observer's sessions align their heartbeats. A node's agent and severer
// have two sessions each. All four get the same time, so that the node wakes up only once for them. The time is a
// multiple of 100 ms, when the heartbeat servers are awake anyway.
func heartbeatPhase(observer string) time.Time {
	node := strings.TrimPrefix(observer, wire.KernelObserverName(""))
	return time.UnixMilli(100 * int64(crc32.ChecksumIEEE([]byte(node))))
}

func (s *reportSession) handleEvent(_ *client.Client, e client.Event) {
	s.mu.Lock()
	switch e.Kind {
	case client.Connected, client.Moved:
		s.serverSearchStartedAt, s.bestServerSearch, s.needsReportResend = time.Time{}, bestServerSearch{}, true
	}
	s.mu.Unlock()
	s.wakeSender()
}

// resolvedAddress returns the "ip:port" that a dialed address last connected to, or else the address itself.
func (s *reportSession) resolvedAddress(address string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if resolved, ok := s.resolvedAddresses[address]; ok {
		return resolved
	}
	return address
}

// wakeSender wakes up the goroutine that sends through the session.
func (s *reportSession) wakeSender() {
	timing.Wake(s.stateChanged)
}

// searchTime returns how long the session has been looking for a server. If no search has started yet,
// it starts one at now.
func (s *reportSession) searchTime(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.serverSearchStartedAt.IsZero() {
		s.serverSearchStartedAt = now
	}
	return now.Sub(s.serverSearchStartedAt)
}

// bestServerSearch is the first part of a search, in which a session tries only the best-ranked servers.
type bestServerSearch struct {
	startedAt       time.Time // zero until the session may dial
	hasHadHandshake bool
}

// postpone keeps a wait for the handshakePacer from using up the search. After the session's own handshake the time
// runs on, or a hung server would keep it from all others.
func (b *bestServerSearch) postpone() {
	if !b.hasHadHandshake {
		b.startedAt = time.Time{}
	}
}

// wantsBestServer reports whether the bestServerSearch still runs, and starts it if necessary.
func (s *reportSession) wantsBestServer(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bestServerSearch.startedAt.IsZero() {
		s.bestServerSearch.startedAt = now
	}
	return now.Sub(s.bestServerSearch.startedAt) < bestServerSearchTimeout
}

func (s *reportSession) mustWait(pacer *handshakePacer, now time.Time) bool {
	if !pacer.mustWait(s.searchTime(now), now) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bestServerSearch.postpone()
	return true
}

func (s *reportSession) tryStartHandshake(pacer *handshakePacer, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !pacer.tryStartHandshake(now) {
		s.bestServerSearch.postpone()
		return false
	}
	s.bestServerSearch.hasHadHandshake = true
	return true
}

// serverName returns the name of the server that the session is connected or connecting to, or "" if the name
// isn't known.
func (s *reportSession) serverName(endpoints []report.ServerEndpoint) string {
	address, name := s.client.Server()
	if name != "" {
		return name
	}
	if address == "" {
		s.mu.Lock()
		address = s.lastDialedAddress
		s.mu.Unlock()
	}
	address = s.resolvedAddress(address)
	for _, p := range endpoints {
		if p.Address == address {
			return p.Server
		}
	}
	return ""
}

func (s *reportSession) getAndClearNeedsResend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	needsResend := s.needsReportResend
	s.needsReportResend = false
	return needsResend
}

// moveToOtherServer makes the session look for another server. It sends no DISCONNECT to the old server,
// because that would set the agent offline.
func (s *reportSession) moveToOtherServer() { s.client.Move() }
