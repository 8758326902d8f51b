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

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// requestWriteTimeout is how long a request may take to write before the probe closes the connection. It is long,
	// because it also runs while this process waits for CPU time. The unanswered requests of a hung server are too
	// few to fill the send buffer, so they never block.
	requestWriteTimeout = mqttKeepaliveSeconds * time.Second
	// disconnectWriteTimeout limits the write of a DISCONNECT.
	disconnectWriteTimeout = 100 * time.Millisecond
)

var heartbeatDialer = net.Dialer{Timeout: probe.DialTimeout, KeepAliveConfig: tcpKeepAlive}

// mqttProbeDriver probes a heartbeat server over MQTT sessions, as its clients use them. It does the I/O, and
// probe.SessionManager decides when to connect and to send.
type mqttProbeDriver struct {
	*Prober
	sessions  probe.SessionManager
	connsByID map[int]*mqttConn
}

func (h *mqttProbeDriver) start(ctx context.Context, now time.Time) {
	h.sessions = probe.SessionManager{
		Evidence: h.evidence, Limits: h.cfg.Limits, Transport: mqttTransport{ctx, h}, SessionLifetime: h.cfg.SessionLifetime, RandFloat: rand.Float64,
	}
	h.sessions.Start(now, timing.NextTick(now, probe.RequestInterval))
}

func (h *mqttProbeDriver) nextWakeup() time.Time { return h.sessions.NextWakeup() }

func (h *mqttProbeDriver) tick(_ context.Context, now time.Time) bool {
	return h.sessions.Tick(now, h.judgement.RecheckAt)
}

func (h *mqttProbeDriver) closeAll() { h.sessions.CloseAll() }

// mqttTransport implements probe.SessionTransport. ctx is the context of Run.
type mqttTransport struct {
	ctx context.Context
	*mqttProbeDriver
}

// Dial implements probe.SessionTransport.
func (c mqttTransport) Dial(id int, now time.Time) {
	c.wg.Go(func() {
		a := dialAttempt{id: id, startedAt: now}
		a.conn, a.result, a.err = c.connect(c.ctx, id)
		a.endedAt = time.Now()
		if !c.runInEventLoop(func(now time.Time) { c.handleDial(a, now) }) && a.conn != nil {
			a.conn.tcpConn.Close()
		}
	})
}

// SendRequest implements probe.SessionTransport.
func (c mqttTransport) SendRequest(id int, kind probe.RequestKind, packetID uint16, now time.Time) {
	s, b := c.connsByID[id], mqtt.PingReq
	switch kind {
	case probe.KindConnect:
		c.wg.Go(func() { c.readAnswers(s) })
		return
	case probe.KindHeartbeat:
		var err error
		if b, err = encodeHeartbeat(packetID); err != nil {
			c.cfg.Logger.Error("Can't encode a probe's heartbeat", "error", err)
			return
		}
	}
	s.tcpConn.SetWriteDeadline(now.Add(requestWriteTimeout))
	_, err := s.conn.Write(b)
	s.tcpConn.SetWriteDeadline(time.Time{}) // its timer would wake the process
	c.evidence.RecordBytesWritten(id, s.tcpConn.bytesWritten.Load())
	switch {
	case err == nil:
		c.cfg.Metrics.requestsSent.Inc()
	case errors.Is(err, os.ErrDeadlineExceeded):
		s.tcpConn.Close() // The send buffer is full. Other write errors are noticed and reported by the reading goroutine.
	}
}

// SampleTCPStats implements probe.SessionTransport.
func (c mqttTransport) SampleTCPStats(id int, now time.Time) {
	c.connsByID[id].tcpConn.recordStats(c.evidence, id, now)
}

// Close implements probe.SessionTransport.
func (c mqttTransport) Close(id int, sendDisconnect bool) {
	s := c.connsByID[id]
	delete(c.connsByID, id)
	if sendDisconnect {
		s.tcpConn.SetWriteDeadline(time.Now().Add(disconnectWriteTimeout))
		_, _ = s.conn.Write(disconnectPacket) // if it fails, the server still sees the connection end
	}
	s.tcpConn.Close()
}

// connect opens a connection with the current credentials.
func (h *mqttProbeDriver) connect(ctx context.Context, id int) (*mqttConn, probe.DialResult, error) {
	ctx, cancel := context.WithTimeout(ctx, probe.DialTimeout)
	defer cancel()
	token, err := h.cfg.Token(ctx)
	if err != nil {
		return nil, probe.DialLocalError, fmt.Errorf("get a token: %w", err)
	}
	connect, err := encodeConnect(h.cfg.ClientID(id), h.cfg.User, token)
	if err != nil {
		return nil, probe.DialLocalError, err
	}
	conn, err := heartbeatDialer.DialContext(ctx, "tcp", h.cfg.Address)
	if err != nil {
		return nil, classifyDialError(err), err
	}
	s := &mqttConn{id: id, tcpConn: newByteCountingConn(conn), connectPacket: connect}
	s.conn = s.tcpConn
	if h.cfg.TLS != nil {
		if err := s.enableTLS(h.cfg.Address, h.cfg.TLS()); err != nil {
			conn.Close()
			return nil, probe.DialLocalError, err
		}
	}
	return s, probe.DialConnected, nil
}

type dialAttempt struct {
	id                 int
	startedAt, endedAt time.Time
	conn               *mqttConn // nil if the attempt failed
	result             probe.DialResult
	err                error
}

func (c mqttTransport) handleDial(a dialAttempt, now time.Time) {
	if c.ctx.Err() != nil {
		if a.conn != nil {
			a.conn.tcpConn.Close()
		}
		return
	}
	c.cfg.Metrics.connectAttempts.WithLabelValues(dialOutcomeLabel(a.result)).Inc()
	if a.result == probe.DialLocalError {
		c.cfg.Logger.Warn("Can't probe from this node", "server", c.cfg.Pod, "error", a.err)
	}
	var initialStats probe.TCPStats
	if a.conn != nil {
		c.connsByID[a.id], initialStats = a.conn, a.conn.tcpConn.initialStats
	}
	c.sessions.HandleDial(a.id, a.startedAt, a.endedAt, now, a.result, initialStats)
}

// readAnswers passes the packets of a connection to the prober's loop, until the connection ends.
func (h *mqttProbeDriver) readAnswers(s *mqttConn) {
	err := s.connectAndRead(func(pkt *answerPacket) bool {
		at := time.Now()
		return h.runInEventLoop(func(now time.Time) {
			if h.connsByID[s.id] != nil {
				h.handlePacket(s.id, pkt, at, now)
			}
		})
	})
	if err != nil {
		h.runInEventLoop(func(now time.Time) {
			if h.connsByID[s.id] != nil {
				h.handleConnLost(s.id, err, now)
			}
		})
	}
}

func (h *mqttProbeDriver) handlePacket(id int, pkt *answerPacket, receivedAt, now time.Time) {
	switch {
	case pkt.isDisconnect:
		h.cfg.Logger.Info("Server ended a probe", "server", h.cfg.Pod, "reason", pkt.reasonCode)
		return // The server closes the connection next, which handleConnLost handles.
	case pkt.kind == probe.KindConnect && pkt.reasonCode != 0:
		h.cfg.Metrics.connectAttempts.WithLabelValues("notAdmitted").Inc()
		h.cfg.Logger.Warn("Server refuses probes", "server", h.cfg.Pod, "reason", pkt.reasonCode)
		h.sessions.HandleConnectRefused(id, pkt.retryAfter, receivedAt, now)
		return
	}
	took, ok := h.sessions.HandleAnswer(id, pkt.kind, pkt.packetID, receivedAt, now)
	if !ok {
		h.cfg.Logger.Warn("Server sent an answer without a question", "server", h.cfg.Pod, "kind", pkt.kind)
		return
	}
	h.cfg.Metrics.answerSeconds.Observe(took.Seconds())
	if pkt.isServerUnused && h.judgement.Result == wire.ProbeOK {
		h.sessions.Rest(now)
	}
	if pkt.serverQueueDelay >= 0 {
		h.observation.QueueDelayMicros, h.observationChanged = pkt.serverQueueDelay.Microseconds(), true
	}
	if pkt.serverIncarnation != "" {
		h.observation.Incarnation, h.observationChanged = pkt.serverIncarnation, true
	}
}

// handleConnLost handles the end of a connection that the prober didn't close.
func (h *mqttProbeDriver) handleConnLost(id int, err error, now time.Time) {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		h.cfg.Logger.Warn("Server has an invalid certificate", "server", h.cfg.Pod, "error", err)
	}
	h.cfg.Logger.Debug("Probe session ended", "server", h.cfg.Pod, "error", err)
	h.sessions.HandleConnLost(id, isClosedByPeer(err), now)
}
