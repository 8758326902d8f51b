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
	// How often the sessions send heartbeats. Presences of nodes have a grace of half a second, so
	// a server ends the session 2 s after the last heartbeat.
	beatInterval = 500 * time.Millisecond
	ackTimeout   = 500 * time.Millisecond
	misses       = 2

	// homelessFor is how long a session without a server looks for a good place. After that, it
	// takes any.
	homelessFor = time.Second
)

// errBetterPlace ends an attempt to connect to a server that the session should avoid.
var errBetterPlace = errors.New("another server is a better place")

// session is one of the two MQTT sessions.
type session struct {
	client  *client.Client
	changed chan struct{} // the state has changed; has room for one element

	mu sync.Mutex
	// aim is the address that the last attempt tried.
	aim string
	// reached has the IP address and port that each address led to most recently. The address is often a
	// DNS name, but those in Config.Places aren't.
	reached map[string]string
	// seeking is when the session began to look for a server. It is zero while the session is
	// connected.
	seeking time.Time
	// fresh means that a server has accepted the session, and that no report was sent through it since.
	fresh bool
}

// newSession starts to connect. exclude reports whether to avoid an address.
func newSession(cfg Config, n int, exclude func(address string) bool) (*session, error) {
	s := &session{changed: make(chan struct{}, 1), seeking: time.Now(), reached: map[string]string{}}
	dialer := net.Dialer{}
	avoid := func(address string) bool { return !s.desperate(time.Now()) && exclude(s.place(address)) }
	c, err := client.New(client.Config{
		Servers:    cfg.Servers,
		Presence:   cfg.Presence,
		ClientID:   fmt.Sprintf("%s:%d", cfg.Node, n),
		Token:      cfg.Token,
		Interval:   beatInterval,
		AckTimeout: ackTimeout,
		Misses:     misses,
		Exclude:    avoid,
		OnEvent:    s.event,
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			s.mu.Lock()
			s.aim = address
			s.mu.Unlock()
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			s.mu.Lock()
			s.reached[address] = conn.RemoteAddr().String()
			s.mu.Unlock()
			if avoid(address) {
				return nil, errors.Join(errBetterPlace, conn.Close())
			}
			if cfg.TLS == nil {
				return conn, nil
			}
			return certificate.Handshake(ctx, conn, address, cfg.TLS())
		},
		Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	s.client = c
	return s, nil
}

func (s *session) event(_ *client.Client, e client.Event) {
	s.mu.Lock()
	switch e.Kind {
	case client.Connected, client.Moved:
		s.seeking, s.fresh = time.Time{}, true
	}
	s.mu.Unlock()
	s.poke()
}

// place returns what an address is called in Config.Places, if that is known.
func (s *session) place(address string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reached, ok := s.reached[address]; ok {
		return reached
	}
	return address
}

// poke wakes up the goroutine that sends through the session.
func (s *session) poke() {
	timing.Wake(s.changed)
}

// desperate reports whether the session has looked for a server for so long that it takes any.
func (s *session) desperate(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seeking.IsZero() {
		s.seeking = now
	}
	return now.Sub(s.seeking) >= homelessFor
}

// server returns the name of the session's server. While the session connects, this is the server
// that it tries. The name is empty if it isn't known.
func (s *session) server(places []report.ServerEndpoint) string {
	address, name := s.client.Server()
	if name != "" {
		return name
	}
	if address == "" {
		s.mu.Lock()
		address = s.aim
		s.mu.Unlock()
	}
	address = s.place(address)
	for _, p := range places {
		if p.Address == address {
			return p.Server
		}
	}
	return ""
}

// takeFresh returns fresh and resets it.
func (s *session) takeFresh() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh := s.fresh
	s.fresh = false
	return fresh
}

// move makes the session look for another server. It doesn't say goodbye to the old one, which
// would set the agent offline.
func (s *session) move() { s.client.Move() }
