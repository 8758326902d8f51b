package server

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
	"github.com/rollcall-dev/rollcall/server/vitals"
)

// maxDatagramSkew is how far the timestamp in a datagram may differ from the server's time. The difference is
// normally smaller, because a client derives its timestamp from the time in the server's last response.
const maxDatagramSkew = 30 * time.Second

// datagramHandler handles heartbeats over UDP: it decrypts a datagram, finds its session, and answers.
type datagramHandler struct {
	server            *Server
	socket            *transport.UDP
	advertisedAddress string
	sealer            *datagram.ServerCipher
	forgeries         forgeryLimiter
	// intervalChanges limits how often clients may change their heartbeat interval, because each change is
	// written to the store.
	intervalChanges tokenBucket
}

func newDatagramHandler(s *Server) (*datagramHandler, error) {
	socket, err := s.listeners.ListenUDP(s.cfg.ListenUDP)
	if err != nil {
		return nil, err
	}
	d := &datagramHandler{server: s, socket: socket, forgeries: forgeryLimiter{seed: maphash.MakeSeed()}, intervalChanges: tokenBucket{rate: s.cfg.ConnectRate, burst: float64(s.cfg.ConnectBurst)}}
	var key [datagram.KeySize]byte
	_, _ = rand.Read(key[:]) // never fails
	if d.sealer, err = datagram.NewServerCipher(key); err == nil {
		d.advertisedAddress, err = s.advertisedUDPAddress(socket.Addr())
	}
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return d, nil
}

// advertisedUDPAddress returns the address to which clients send datagrams. By default, its host is the
// one that is advertised for MQTT, or else the one that the server listens on.
func (s *Server) advertisedUDPAddress(listenAddr netip.AddrPort) (string, error) {
	if s.cfg.AdvertiseUDP != "" {
		return s.cfg.AdvertiseUDP, nil
	}
	if host, _, err := net.SplitHostPort(s.cfg.Advertise); err == nil {
		return net.JoinHostPort(host, fmt.Sprint(listenAddr.Port())), nil
	}
	if listenAddr.Addr().IsUnspecified() {
		return "", fmt.Errorf("server: AdvertiseUDP is needed: at which address do clients reach %v of this very server", listenAddr)
	}
	return listenAddr.String(), nil
}

// canUseDatagrams reports whether a connecting client may send datagrams. The client must request that and
// use TLS, which protects the key. If its Presence has a MaxSkew, that must be at least maxDatagramSkew.
func (p *clientPeer) canUseDatagrams(c mqtt.Connect) bool {
	return p.server.datagrams != nil && p.link.TLS() != nil && !p.isProbeOrViewer && p.presenceRules.Kind == presences.Clients && p.version == mqtt.V5 &&
		(p.presenceRules.MaxSkew == 0 || p.presenceRules.MaxSkew >= maxDatagramSkew) && userProperty(c.UserProperties, wire.PropUDP) == "1"
}

// keyGrantProperty returns the user property of CONNACK with the key for datagrams.
func (d *datagramHandler) keyGrantProperty(place session.Slot, arrival uint64, now session.Tick) mqtt.UserProperty {
	sessionID := datagram.SessionID{Slot: uint32(place), Arrival: arrival}
	return mqtt.UserProperty{Name: wire.PropUDP, Value: datagram.Grant{
		Address: d.advertisedAddress, Session: sessionID, Key: d.sealer.SessionKey(sessionID), TimeMillis: tickToMillis(now),
	}.Format()}
}

// tickToMillis converts a tick to milliseconds. Datagrams contain the server's time in this unit.
func tickToMillis(t session.Tick) uint64 {
	return uint64(t) * uint64(session.TickLength/time.Millisecond)
}

// handle handles one datagram and overwrites b with the answer. It returns false if there is no answer,
// because the datagram was sealed without a valid key, or is a replay.
func (d *datagramHandler) handle(b []byte, from netip.AddrPort, m transport.ReadInfo) bool {
	forged := d.forgeries.counterFor(sourceKey(from.Addr()), m.Stamp.Tick)
	if *forged >= maxForgedPerSecond && !d.namesLiveSession(b) {
		return d.drop(from, refusals.DatagramFlood)
	}
	request, err := d.sealer.Open(b)
	switch {
	case errors.Is(err, datagram.ErrMalformed):
		return d.drop(from, refusals.Datagram)
	case err != nil:
		*forged = min(*forged+1, maxForgedPerSecond)
		return d.drop(from, refusals.DatagramForged)
	}
	now := tickToMillis(m.Stamp.Tick)
	// Trust a datagram only if the client sent it a moment ago, and after the last pause of this process.
	m.Trusted = request.TimeMillis > tickToMillis(d.server.clock.LastGapEnd()) && int64(now-request.TimeMillis) <= session.GapAfter.Milliseconds()
	answer := datagram.Message{Session: request.Session, Counter: request.Counter, TimeMillis: now}
	var outcome session.Outcome
	switch skew := int64(now - request.TimeMillis); {
	case skew > maxDatagramSkew.Milliseconds() || skew < -maxDatagramSkew.Milliseconds():
		answer.Kind = datagram.KindClockSkew
		outcome = d.server.sessions.ConsumeCounter(session.Slot(request.Session.Slot), request.Session.Arrival, request.Counter)
	case request.Kind == datagram.KindLeave:
		answer.Kind = datagram.KindOK
		outcome = d.handleLeave(request)
	default:
		answer.Kind, answer.IntervalMillis, outcome = d.handleHeartbeat(request, m)
	}
	switch {
	case outcome == session.Replayed:
		return d.drop(from, refusals.DatagramReplayed)
	case outcome == session.Accepted && answer.Kind == datagram.KindClockSkew:
		d.drop(from, refusals.DatagramSkew) // the response carries the server's time, with which the client tries again
	case outcome == session.Ended:
		answer = datagram.Message{Kind: datagram.KindSessionGone, Session: request.Session, Counter: request.Counter}
	}
	d.server.metrics.datagramsByAnswer[answer.Kind].Inc()
	d.sealer.Seal(b, answer)
	return true
}

// namesLiveSession reports whether a datagram names an existing session and an unused counter. The server
// decrypts such a datagram even if many forged datagrams came from its address. An attacker can forge any
// address, but knows the session only after seeing the client's datagrams.
func (d *datagramHandler) namesLiveSession(b []byte) bool {
	sessionID, counter, ok := datagram.PeekRequest(b)
	return ok && d.server.sessions.Expects(session.Slot(sessionID.Slot), sessionID.Arrival, counter)
}

func (d *datagramHandler) handleHeartbeat(request datagram.Message, m transport.ReadInfo) (answer datagram.Kind, interval uint32, o session.Outcome) {
	s, place := d.server, session.Slot(request.Session.Slot)
	h, o := s.sessions.Datagram(place, request.Session.Arrival, request.Counter, m.Stamp.Tick, m.Trusted)
	if o != session.Accepted {
		return 0, 0, o
	}
	s.metrics.heartbeats.Inc()
	if h.Attend && m.Trusted {
		s.recorder.ObservePacket(sessionKeyOf(h.Class, h.Client), m.Revision, m.Stamp.Gaps)
	}
	if requested := time.Duration(request.IntervalMillis) * time.Millisecond; request.IntervalMillis != 0 && requested != h.Interval {
		h.Interval = d.changeInterval(request, h, requested)
	}
	answer = datagram.KindOK
	if s.isRedirectActive(h.Told) {
		answer = datagram.KindDraining
		if s.sessions.MarkMoveRequestSent(place, request.Session.Arrival) {
			s.drain.MarkRedirected(time.Now(), sessionKeyOf(h.Class, h.Client))
		}
	} else if h.Told != 0 { // the directive that moved this client was withdrawn, so cancel the move
		s.sessions.RequestMove(h.Class, h.Client, request.Session.Arrival, 0)
	}
	return answer, uint32(h.Interval / time.Millisecond), o
}

// changeInterval applies a client's request for another interval, and returns the interval that now applies.
// A datagram has no network or region, so the new interval must be allowed in all of them.
func (d *datagramHandler) changeInterval(request datagram.Message, h session.DatagramHeartbeat, requested time.Duration) time.Duration {
	presence, known := d.server.cfg.Presences.Lookup(h.Class.Namespace, h.Class.Presence)
	interval := presence.Anywhere().Interval(requested, false)
	if !known || requested > interval || interval == h.Interval || !d.intervalChanges.take(time.Now()) ||
		!d.server.sessions.RenewAt(session.Slot(request.Session.Slot), request.Session.Arrival, presence.Lease(interval)) {
		return h.Interval
	}
	d.server.recorder.RecordInterval(sessionKeyOf(h.Class, h.Client), request.Session.Arrival, interval)
	return interval
}

// handleLeave ends the session of a client that leaves on purpose.
func (d *datagramHandler) handleLeave(request datagram.Message) session.Outcome {
	v, o := d.server.sessions.LeaveByDatagram(session.Slot(request.Session.Slot), request.Session.Arrival, request.Counter)
	if o != session.Accepted {
		return o
	}
	key := sessionKeyOf(v.Class, v.Client)
	d.server.recordUpdates(d.server.updateThrottle.takeForClient(key))
	d.server.recorder.RecordLeave(key, v.Arrival, time.Now())
	d.server.endedSessions.Add(1)
	if v.Link != nil {
		v.Link.sendAndClose(nil)
	}
	return o
}

// drop counts and logs a refused datagram. It always returns false, which handle returns for "no answer".
func (d *datagramHandler) drop(from netip.AddrPort, cause refusals.Reason) bool {
	d.server.refusals.Count(cause)
	if d.server.log.Enabled(d.server.serverContext(), slog.LevelDebug) {
		d.server.log.Debug("Datagram was refused", "reason", cause, "remote", from.String())
	}
	return false
}

const (
	// maxForgedPerSecond is how many datagrams from one address may fail to decrypt in a second. After that,
	// the server decrypts datagrams from this address only if they name a session. With forgeryCounterCount
	// counters, forged datagrams take less than a fifth of a processor, at 0.5 µs each.
	maxForgedPerSecond  = 256
	forgeryCounterCount = 1024
)

// forgeryLimiter counts forged datagrams by source address. Addresses are hashed to a fixed number of
// counters, so that memory use is bounded.
type forgeryLimiter struct {
	seed         maphash.Seed
	windowStart  session.Tick
	forgedCounts [forgeryCounterCount]uint16
}

// counterFor returns the counter of an address for the current second.
func (g *forgeryLimiter) counterFor(source uint64, now session.Tick) *uint16 {
	if now-g.windowStart >= vitals.Second {
		g.windowStart = now
		clear(g.forgedCounts[:])
	}
	return &g.forgedCounts[maphash.Comparable(g.seed, source)%forgeryCounterCount]
}

// sourceKey identifies an IPv4 address, or an IPv6 /64 network, because one machine may use all addresses in
// such a network.
func sourceKey(a netip.Addr) uint64 {
	if a = a.Unmap(); a.Is4() {
		b := a.As4()
		return uint64(binary.BigEndian.Uint32(b[:]))
	}
	b := a.As16()
	return binary.BigEndian.Uint64(b[:])
}
