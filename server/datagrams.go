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
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// maxDatagramClockSkew is how far the timestamp in a datagram may differ from the server's time. The difference is
// normally smaller, because a client derives its timestamp from the time in the server's last response.
const maxDatagramClockSkew = 30 * time.Second

// datagramHandler handles heartbeats over UDP: it decrypts a datagram, finds its session, and answers.
type datagramHandler struct {
	server            *Server
	socket            *transport.UDP
	advertisedAddress string
	cipher            *wire.ServerCipher
	forgeryLimiter    forgedDatagramLimiter
	// intervalChangeLimiter limits how often clients may change their heartbeat interval, because each change
	// causes a write to the store.
	intervalChangeLimiter load.Bucket
}

func newDatagramHandler(s *Server) (*datagramHandler, error) {
	socket, err := s.listeners.ListenUDP(s.cfg.ListenUDP)
	if err != nil {
		return nil, err
	}
	d := &datagramHandler{
		server: s, socket: socket,
		forgeryLimiter:        forgedDatagramLimiter{seed: maphash.MakeSeed()},
		intervalChangeLimiter: load.NewBucket(s.cfg.ConnectRate, s.cfg.ConnectBurst),
	}
	var key [wire.DatagramKeySize]byte
	_, _ = rand.Read(key[:]) // never fails
	if d.cipher, err = wire.NewServerCipher(key); err == nil {
		d.advertisedAddress, err = s.advertisedUDPAddress(socket.Addr())
	}
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return d, nil
}

// advertisedUDPAddress returns the address to which clients should send UDP heartbeats. Unless
// Config.AdvertiseUDP is set, it uses the host of Config.Advertise, or else the host of the UDP listener.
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

// canUseDatagrams reports whether a connecting client may send heartbeats over UDP. The client must ask for
// UDP, and must use TLS, which protects the UDP key in CONNACK. If the client's Presence limits clock skew,
// the limit must be at least maxDatagramClockSkew.
func (p *clientPeer) canUseDatagrams(c mqtt.Connect) bool {
	return p.server.udpHandler != nil && p.link.TLS() != nil && !p.isProbeOrSubscribeOnly && p.presenceRules.Kind == presences.Clients && p.mqttVersion == mqtt.V5 &&
		(p.presenceRules.MaxSkew == 0 || p.presenceRules.MaxSkew >= maxDatagramClockSkew) && userProperty(c.UserProperties, wire.PropUDPHeartbeats) == "1"
}

// sessionKeyUserProperty returns the CONNACK user property that gives a client the address and the encryption
// key for its UDP heartbeats.
func (d *datagramHandler) sessionKeyUserProperty(place session.Slot, arrival uint64, now session.Tick) mqtt.UserProperty {
	sessionID := wire.DatagramSession{TableSlot: uint32(place), ConnectSeq: arrival}
	return mqtt.UserProperty{Name: wire.PropUDPHeartbeats, Value: wire.DatagramGrant{
		ServerAddress: d.advertisedAddress, Session: sessionID, Key: d.cipher.SessionKey(sessionID), ServerTimeMillis: tickToMillis(now),
	}.Format()}
}

// tickToMillis converts a tick to milliseconds. Datagrams contain the server's time in this unit.
func tickToMillis(t session.Tick) uint64 {
	return uint64(t) * uint64(session.TickLength/time.Millisecond)
}

// handle processes one datagram and overwrites b with the response. It returns false if no response must be
// sent, for example because the datagram is forged or replayed.
func (d *datagramHandler) handle(b []byte, from netip.AddrPort, m transport.ReadInfo) bool {
	forged := d.forgeryLimiter.counterFor(sourceAddressKey(from.Addr()), m.Stamp.Tick)
	if *forged >= maxForgedDatagramsPerSecond && !d.refersToLiveSession(b) {
		return d.drop(from, refusals.DatagramFlood)
	}
	request, err := d.cipher.Open(b)
	switch {
	case errors.Is(err, wire.ErrMalformedDatagram):
		return d.drop(from, refusals.Datagram)
	case err != nil:
		*forged = min(*forged+1, maxForgedDatagramsPerSecond)
		return d.drop(from, refusals.DatagramForged)
	}
	now := tickToMillis(m.Stamp.Tick)
	// A datagram proves that its client is connected only if it was sent recently, and after the last stall
	// of this process.
	m.Trusted = request.ServerTimeMillis > tickToMillis(d.server.clock.LastGapEnd()) && int64(now-request.ServerTimeMillis) <= session.GapAfter.Milliseconds()
	answer := wire.Datagram{Session: request.Session, RequestCounter: request.RequestCounter, ServerTimeMillis: now}
	var outcome session.Outcome
	switch skew := int64(now - request.ServerTimeMillis); {
	case skew > maxDatagramClockSkew.Milliseconds() || skew < -maxDatagramClockSkew.Milliseconds():
		answer.Kind = wire.DatagramClockSkew
		outcome = d.server.sessions.ConsumeCounter(session.Slot(request.Session.TableSlot), request.Session.ConnectSeq, request.RequestCounter)
	case request.Kind == wire.DatagramLeave:
		answer.Kind = wire.DatagramOK
		outcome = d.handleLeave(request)
	default:
		answer.Kind, answer.HeartbeatIntervalMillis, outcome = d.handleHeartbeat(request, m)
	}
	switch {
	case outcome == session.Replayed:
		return d.drop(from, refusals.DatagramReplayed)
	case outcome == session.Accepted && answer.Kind == wire.DatagramClockSkew:
		d.drop(from, refusals.DatagramSkew) // only count the refusal; the client still gets a response with the server's time, so that it can retry
	case outcome == session.Ended:
		answer = wire.Datagram{Kind: wire.DatagramSessionGone, Session: request.Session, RequestCounter: request.RequestCounter}
	}
	d.server.metrics.datagramsByResponseKind[answer.Kind].Inc()
	d.cipher.Seal(b, answer)
	return true
}

// refersToLiveSession reports whether a datagram's header has the ID of an existing session and an unused
// counter. The server decrypts such a datagram even if its source address has sent too many forged ones. This
// is safe because an attacker can spoof any address, but can't know a session ID without seeing the client's
// traffic.
func (d *datagramHandler) refersToLiveSession(b []byte) bool {
	sessionID, counter, ok := wire.PeekDatagramHeader(b)
	return ok && d.server.sessions.Expects(session.Slot(sessionID.TableSlot), sessionID.ConnectSeq, counter)
}

func (d *datagramHandler) handleHeartbeat(request wire.Datagram, m transport.ReadInfo) (answer wire.DatagramKind, interval uint32, o session.Outcome) {
	s, place := d.server, session.Slot(request.Session.TableSlot)
	h, o := s.sessions.Datagram(place, request.Session.ConnectSeq, request.RequestCounter, m.Stamp.Tick, m.Trusted)
	if o != session.Accepted {
		return 0, 0, o
	}
	s.metrics.heartbeats.Inc()
	if h.Attend && m.Trusted {
		s.sessionRecorder.ObservePacket(sessionKeyOf(h.Class, h.Client), m.Revision, m.Stamp.Gaps)
	}
	if requested := time.Duration(request.HeartbeatIntervalMillis) * time.Millisecond; request.HeartbeatIntervalMillis != 0 && requested != h.Interval {
		h.Interval = d.changeHeartbeatInterval(request, h, requested)
	}
	answer = wire.DatagramOK
	if s.isRedirectActive(h.Told) {
		answer = wire.DatagramDraining
		if s.sessions.MarkMoveRequestSent(place, request.Session.ConnectSeq) {
			s.drain.MarkRedirected(time.Now(), sessionKeyOf(h.Class, h.Client))
		}
	} else if h.Told != 0 { // the controller has withdrawn the directive to redirect this client, so cancel the redirect
		s.sessions.RequestMove(h.Class, h.Client, request.Session.ConnectSeq, 0)
	}
	return answer, uint32(h.Interval / time.Millisecond), o
}

// changeHeartbeatInterval handles a client's request for a new heartbeat interval, and returns the interval
// that is now in effect. A datagram doesn't state the client's network or region, so the new interval must be
// allowed in every network and region.
func (d *datagramHandler) changeHeartbeatInterval(request wire.Datagram, h session.DatagramHeartbeat, requested time.Duration) time.Duration {
	presence, known := d.server.cfg.Presences.Lookup(h.Class.Namespace, h.Class.Presence)
	interval := presence.Anywhere().Interval(requested, false)
	if !known || requested > interval || interval == h.Interval || !d.intervalChangeLimiter.Take(time.Now()) ||
		!d.server.sessions.RenewAt(session.Slot(request.Session.TableSlot), request.Session.ConnectSeq, presence.Lease(interval)) {
		return h.Interval
	}
	d.server.sessionRecorder.RecordInterval(sessionKeyOf(h.Class, h.Client), request.Session.ConnectSeq, interval)
	return interval
}

// handleLeave ends the session of a client that leaves on purpose.
func (d *datagramHandler) handleLeave(request wire.Datagram) session.Outcome {
	v, o := d.server.sessions.LeaveByDatagram(session.Slot(request.Session.TableSlot), request.Session.ConnectSeq, request.RequestCounter)
	if o != session.Accepted {
		return o
	}
	key := sessionKeyOf(v.Class, v.Client)
	d.server.recordSessionUpdates(d.server.sessionUpdateThrottle.takeForClient(key))
	d.server.sessionRecorder.RecordLeave(key, v.Arrival, time.Now())
	d.server.endedSessionCount.Add(1)
	if v.Link != nil {
		v.Link.sendAndClose(nil)
	}
	return o
}

// drop counts and logs a refused datagram. It always returns false, so that handle can return the result to
// mean "send no response".
func (d *datagramHandler) drop(from netip.AddrPort, cause refusals.Reason) bool {
	d.server.refusalLog.Count(cause)
	if d.server.log.Enabled(d.server.serverContext(), slog.LevelDebug) {
		d.server.log.Debug("Datagram was refused", "reason", cause, "remote", from.String())
	}
	return false
}

const (
	// maxForgedDatagramsPerSecond is how many datagrams from one address may fail decryption per second.
	// Above this limit, the server decrypts only the datagrams that carry the ID of an existing session. One
	// decryption takes 0.5 µs, so forged datagrams in all forgeryHashBuckets together use less than a fifth
	// of a CPU.
	maxForgedDatagramsPerSecond = 256
	forgeryHashBuckets          = 1024
)

// forgedDatagramLimiter counts forged datagrams by source address. Addresses are hashed to a fixed number of
// counters, so that memory use is bounded.
type forgedDatagramLimiter struct {
	seed                maphash.Seed
	windowStart         session.Tick
	countsByAddressHash [forgeryHashBuckets]uint16
}

// counterFor returns the counter of forged datagrams that a source address has sent in the current second.
func (g *forgedDatagramLimiter) counterFor(source uint64, now session.Tick) *uint16 {
	if now-g.windowStart >= load.Second {
		g.windowStart = now
		clear(g.countsByAddressHash[:])
	}
	return &g.countsByAddressHash[maphash.Comparable(g.seed, source)%forgeryHashBuckets]
}

// sourceAddressKey returns the rate limiting key of an address. For IPv4 the key is the address. For IPv6 it
// is the /64 prefix, because one machine may use all addresses with that prefix.
func sourceAddressKey(a netip.Addr) uint64 {
	a = a.Unmap()
	if a.Is4() {
		b := a.As4()
		return uint64(binary.BigEndian.Uint32(b[:]))
	}
	b := a.As16()
	return binary.BigEndian.Uint64(b[:])
}
