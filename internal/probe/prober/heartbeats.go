package prober

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/probe"
)

// writeTimeout closes a connection whose send buffer stays full.
const writeTimeout = 100 * time.Millisecond

var heartbeatDialer = net.Dialer{Timeout: probe.DialTimeout, KeepAliveConfig: keepAlive}

// heartbeats asks a heartbeat server, over MQTT sessions such as its clients have.
// probe.Sessions decides when to connect and to ask, and heartbeats does it.
type heartbeats struct {
	*Prober
	sessions probe.Sessions
	open     map[int]*session // by ID
}

func (h *heartbeats) begin(ctx context.Context, now time.Time) {
	h.sessions = probe.Sessions{
		Evidence: h.evidence, Limits: h.cfg.Limits, Connections: connections{ctx, h}, Rotation: h.cfg.Rotation, Random: rand.Float64,
	}
	h.sessions.Begin(now, probe.NextTick(now, h.cfg.Phase))
}

func (h *heartbeats) due() time.Time { return h.sessions.Due() }

func (h *heartbeats) ask(_ context.Context, now time.Time) bool {
	return h.sessions.Tick(now, h.judgement.Next)
}

func (h *heartbeats) end() { h.sessions.End() }

// connections implements probe.Connections. ctx is the context of Run.
type connections struct {
	ctx context.Context
	*heartbeats
}

// Dial implements probe.Connections.
func (c connections) Dial(id int, now time.Time) {
	c.wg.Go(func() {
		a := attempt{id: id, began: now}
		a.session, a.result, a.err = c.connect(c.ctx, id)
		a.ended = time.Now()
		if !c.tell(func(now time.Time) { c.dialed(a, now) }) && a.session != nil {
			a.session.raw.Close()
		}
	})
}

// Ask implements probe.Connections.
func (c connections) Ask(id int, kind probe.Kind, packet uint16, now time.Time) {
	s, b := c.open[id], mqtt.Ping
	switch kind {
	case probe.Connect:
		c.wg.Go(func() { c.read(s) })
		return
	case probe.Beat:
		var err error
		if b, err = beatPacket(packet); err != nil {
			c.cfg.Logger.Error("Can't encode a probe's heartbeat", "error", err)
			return
		}
	}
	s.raw.SetWriteDeadline(now.Add(writeTimeout))
	_, err := s.conn.Write(b)
	c.evidence.Written(id, s.raw.written.Load())
	switch {
	case err == nil:
		c.cfg.Metrics.asked.Inc()
	case errors.Is(err, os.ErrDeadlineExceeded):
		s.raw.Close() // the send buffer is full. After other errors, the reader ends and reports it.
	}
}

// Sample implements probe.Connections.
func (c connections) Sample(id int, now time.Time) { c.open[id].raw.sample(c.evidence, id, now) }

// Close implements probe.Connections.
func (c connections) Close(id int, goodbye bool) {
	s := c.open[id]
	delete(c.open, id)
	if goodbye {
		s.raw.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, _ = s.conn.Write(disconnect) // if it fails, the server still sees the connection end
	}
	s.raw.Close()
}

// connect opens a connection, with the present credentials.
func (h *heartbeats) connect(ctx context.Context, id int) (*session, probe.DialResult, error) {
	ctx, cancel := context.WithTimeout(ctx, probe.DialTimeout)
	defer cancel()
	token, err := h.cfg.Token(ctx)
	if err != nil {
		return nil, probe.DialLocal, fmt.Errorf("get a token: %w", err)
	}
	hello, err := connectPacket(h.cfg.ClientID(id), h.cfg.User, token)
	if err != nil {
		return nil, probe.DialLocal, err
	}
	conn, err := heartbeatDialer.DialContext(ctx, "tcp", h.cfg.Address)
	if err != nil {
		return nil, dialResult(err), err
	}
	s := &session{id: id, raw: count(conn), hello: hello}
	s.conn = s.raw
	if h.cfg.TLS != nil {
		if err := s.secure(h.cfg.Address, h.cfg.TLS()); err != nil {
			conn.Close()
			return nil, probe.DialLocal, err
		}
	}
	return s, probe.DialConnected, nil
}

// attempt is an attempt to connect.
type attempt struct {
	id           int
	began, ended time.Time
	session      *session // nil if the attempt failed
	result       probe.DialResult
	err          error
}

// dialed handles the end of an attempt to connect.
func (c connections) dialed(a attempt, now time.Time) {
	if c.ctx.Err() != nil {
		if a.session != nil {
			a.session.raw.Close()
		}
		return
	}
	c.cfg.Metrics.sessions.WithLabelValues(outcome(a.result)).Inc()
	if a.result == probe.DialLocal {
		c.cfg.Logger.Warn("Can't probe from this node", "server", c.cfg.Server, "error", a.err)
	}
	var first probe.Kernel
	if a.session != nil {
		c.open[a.id], first = a.session, a.session.raw.first
	}
	c.sessions.Dialed(a.id, a.began, a.ended, now, a.result, first)
}

// read reads from a session until it ends.
func (h *heartbeats) read(s *session) {
	err := s.read(func(k *packet) bool {
		at := time.Now()
		return h.tell(func(now time.Time) {
			if h.open[s.id] != nil {
				h.arrived(s.id, k, at, now)
			}
		})
	})
	if err != nil {
		h.tell(func(now time.Time) {
			if h.open[s.id] != nil {
				h.lost(s.id, err, now)
			}
		})
	}
}

// arrived handles a packet. at is when the packet came.
func (h *heartbeats) arrived(id int, k *packet, at, now time.Time) {
	switch {
	case k.goodbye:
		h.cfg.Logger.Info("Server ended a probe", "server", h.cfg.Server, "reason", k.reason)
		return // the end of the connection follows
	case k.kind == probe.Connect && k.reason != 0:
		h.cfg.Metrics.sessions.WithLabelValues("notAdmitted").Inc()
		h.cfg.Logger.Warn("Server refuses probes", "server", h.cfg.Server, "reason", k.reason)
		h.sessions.Refused(id, k.retryAfter, at, now)
		return
	}
	took, ok := h.sessions.Answered(id, k.kind, k.id, at, now)
	if !ok {
		h.cfg.Logger.Warn("Server sent an answer without a question", "server", h.cfg.Server, "kind", k.kind)
		return
	}
	h.cfg.Metrics.answers.Observe(took.Seconds())
	if k.queueDelay >= 0 {
		h.seen.QueueDelay, h.news = k.queueDelay.Microseconds(), true
	}
	if k.incarnation != "" {
		h.seen.Incarnation, h.news = k.incarnation, true
	}
}

// lost handles the end of a connection that the prober didn't close.
func (h *heartbeats) lost(id int, err error, now time.Time) {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		h.cfg.Logger.Warn("Server has an invalid certificate", "server", h.cfg.Server, "error", err)
	}
	h.cfg.Logger.Debug("Probe session ended", "server", h.cfg.Server, "error", err)
	h.sessions.Lost(id, endedByPeer(err), now)
}
