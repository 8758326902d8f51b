package reporter

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
)

const (
	// These are the heartbeat settings of both sessions. Presences of nodes have a grace of half a second, so
	// a server ends the session 2 s after the last heartbeat.
	heartbeatInterval = 500 * time.Millisecond
	ackTimeout        = 500 * time.Millisecond
	maxMissedAcks     = 2

	// preferredServerTimeout is how long a disconnected session only accepts a best-ranked server (see
	// report.RankEndpoint). After that, it accepts any server.
	preferredServerTimeout = time.Second
)

// errServerAvoided ends an attempt to connect to a server that the session should avoid.
var errServerAvoided = errors.New("another server is a better place")

// reportSession is one of the two MQTT sessions.
type reportSession struct {
	client       *client.Client
	stateChanged chan struct{} // buffered, with capacity 1

	mu                sync.Mutex
	lastDialedAddress string
	// resolvedAddresses maps each dialed address to the "ip:port" that it last connected to. Dialed addresses
	// are often DNS names, while Config.Endpoints has IP addresses.
	resolvedAddresses map[string]string
	// searchingSince is when the session began to look for a server. It is zero while the session is
	// connected.
	searchingSince time.Time
	// needsResend is true if a server has accepted the session, and no report was sent through the session
	// since.
	needsResend bool
}

// newReportSession creates session n and starts to connect it. exclude reports whether to avoid an address.
func newReportSession(cfg Config, n int, exclude func(address string) bool) (*reportSession, error) {
	s := &reportSession{stateChanged: make(chan struct{}, 1), searchingSince: time.Now(), resolvedAddresses: map[string]string{}}
	dialer := net.Dialer{}
	avoid := func(address string) bool {
		return !s.acceptsAnyServer(time.Now()) && exclude(s.resolvedAddress(address))
	}
	c, err := client.New(client.Config{
		Servers:    cfg.Servers,
		Presence:   cfg.Presence,
		ClientID:   fmt.Sprintf("%s:%d", cfg.Node, n),
		Token:      cfg.Token,
		Interval:   heartbeatInterval,
		AckTimeout: ackTimeout,
		Misses:     maxMissedAcks,
		Exclude:    avoid,
		OnEvent:    s.handleEvent,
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

func (s *reportSession) handleEvent(_ *client.Client, e client.Event) {
	s.mu.Lock()
	switch e.Kind {
	case client.Connected, client.Moved:
		s.searchingSince, s.needsResend = time.Time{}, true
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

// acceptsAnyServer reports whether the session has searched for longer than preferredServerTimeout. It starts
// that timer if no search is running.
func (s *reportSession) acceptsAnyServer(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.searchingSince.IsZero() {
		s.searchingSince = now
	}
	return now.Sub(s.searchingSince) >= preferredServerTimeout
}

// serverName returns the name of the session's server. While the session connects, this is the server
// that it tries. The name is empty if it isn't known.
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

// takeNeedsResend returns needsResend and clears it.
func (s *reportSession) takeNeedsResend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	needsResend := s.needsResend
	s.needsResend = false
	return needsResend
}

// moveToOtherServer makes the session look for another server. It sends no DISCONNECT to the old server,
// because that would set the agent offline.
func (s *reportSession) moveToOtherServer() { s.client.Move() }
