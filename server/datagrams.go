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

// datagramSkew is the largest allowed error of the time in a datagram. The client's error is
// smaller, because it counts from the time in the server's last answer.
const datagramSkew = 30 * time.Second

// datagrams handles heartbeats by datagrams: it opens them, finds the session, and answers.
type datagrams struct {
	s         *Server
	socket    *transport.UDP
	advertise string // where clients reach it
	sealed    *datagram.Server
	guard     guard
	// renewals limits how often intervals change, because each change is written.
	renewals bucket
}

func newDatagrams(s *Server) (*datagrams, error) {
	socket, err := s.listeners.ListenUDP(s.cfg.ListenUDP)
	if err != nil {
		return nil, err
	}
	d := &datagrams{s: s, socket: socket, guard: guard{seed: maphash.MakeSeed()}, renewals: bucket{rate: s.cfg.ConnectRate, burst: float64(s.cfg.ConnectBurst)}}
	var key [datagram.KeySize]byte
	_, _ = rand.Read(key[:]) // never fails
	if d.sealed, err = datagram.NewServer(key); err == nil {
		d.advertise, err = s.udpAddress(socket.Addr())
	}
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return d, nil
}

// udpAddress returns the address to which clients send datagrams. By default, its host is the
// one that is advertised for MQTT, or else the one that the server listens on.
func (s *Server) udpAddress(own netip.AddrPort) (string, error) {
	if s.cfg.AdvertiseUDP != "" {
		return s.cfg.AdvertiseUDP, nil
	}
	if host, _, err := net.SplitHostPort(s.cfg.Advertise); err == nil {
		return net.JoinHostPort(host, fmt.Sprint(own.Port())), nil
	}
	if own.Addr().IsUnspecified() {
		return "", fmt.Errorf("server: AdvertiseUDP is needed: at which address do clients reach %v of this very server", own)
	}
	return own.String(), nil
}

// mayDatagram reports whether a client that connects may send datagrams. It must ask for that
// and use TLS, which protects the key. If its Presence has a MaxSkew, that must be at least
// datagramSkew.
func (p *peer) mayDatagram(c mqtt.Connect) bool {
	return p.s.datagrams != nil && p.link.TLS() != nil && !p.probe && p.presence.Kind == presences.Clients && p.version == mqtt.V5 &&
		(p.presence.MaxSkew == 0 || p.presence.MaxSkew >= datagramSkew) && property(c.User, wire.PropUDP) == "1"
}

// grant returns the user property of CONNACK with the key for datagrams.
func (d *datagrams) grant(place session.Place, arrival uint64, now session.Tick) mqtt.User {
	of := datagram.Session{Place: uint32(place), Arrival: arrival}
	return mqtt.User{Name: wire.PropUDP, Value: datagram.Grant{
		Address: d.advertise, Session: of, Key: d.sealed.Key(of), Time: milliclock(now),
	}.Format()}
}

// milliclock converts a tick to milliseconds. Datagrams contain the server's time in this unit.
func milliclock(t session.Tick) uint64 {
	return uint64(t) * uint64(session.TickLength/time.Millisecond)
}

// handle handles one datagram and replaces it by the answer. It returns false if there is
// none, because the datagram was sealed without a valid key, or is a repetition.
func (d *datagrams) handle(b []byte, from netip.AddrPort, m transport.Moment) bool {
	forged := d.guard.bucket(sourceOf(from.Addr()), m.Stamp.Tick)
	if *forged >= maxForged && !d.expects(b) {
		return d.refuse(from, refusals.DatagramFlood)
	}
	q, err := d.sealed.Open(b)
	switch {
	case errors.Is(err, datagram.ErrMalformed):
		return d.refuse(from, refusals.Datagram)
	case err != nil:
		*forged = min(*forged+1, maxForged)
		return d.refuse(from, refusals.DatagramForged)
	}
	now := milliclock(m.Stamp.Tick)
	// Trust a datagram only if the client sent it a moment ago, and after this process was last
	// suspended.
	m.Trusted = q.Time > milliclock(d.s.clock.Woke()) && int64(now-q.Time) <= session.GapAfter.Milliseconds()
	answer := datagram.Message{Session: q.Session, Counter: q.Counter, Time: now}
	var outcome session.Outcome
	switch skew := int64(now - q.Time); {
	case skew > datagramSkew.Milliseconds() || skew < -datagramSkew.Milliseconds():
		answer.Kind = datagram.Skewed
		outcome = d.s.table.Spend(session.Place(q.Session.Place), q.Session.Arrival, q.Counter)
	case q.Kind == datagram.Leave:
		answer.Kind = datagram.OK
		outcome = d.leave(q)
	default:
		answer.Kind, answer.Interval, outcome = d.beat(q, m)
	}
	switch {
	case outcome == session.Replayed:
		return d.refuse(from, refusals.DatagramReplayed)
	case outcome == session.Accepted && answer.Kind == datagram.Skewed:
		d.refuse(from, refusals.DatagramSkew) // the answer has the right time, and the client tries again
	case outcome == session.Ended:
		answer = datagram.Message{Kind: datagram.Gone, Session: q.Session, Counter: q.Counter}
	}
	d.s.metrics.datagrams[answer.Kind].Inc()
	d.sealed.Seal(b, answer)
	return true
}

// expects reports whether a datagram names a session and a counter that wasn't used yet. The
// server opens such a datagram even if many forged datagrams came from its address. An attacker
// can forge any address, but knows the session only if it has seen the client's datagrams.
func (d *datagrams) expects(b []byte) bool {
	of, counter, ok := datagram.Peek(b)
	return ok && d.s.table.Expects(session.Place(of.Place), of.Arrival, counter)
}

// beat handles a heartbeat.
func (d *datagrams) beat(q datagram.Message, m transport.Moment) (answer datagram.Kind, interval uint32, o session.Outcome) {
	s, place := d.s, session.Place(q.Session.Place)
	h, o := s.table.Datagram(place, q.Session.Arrival, q.Counter, m.Stamp.Tick, m.Trusted)
	if o != session.Accepted {
		return 0, 0, o
	}
	s.metrics.beats.Inc()
	if h.Attend && m.Trusted {
		s.recorder.Packet(keyOf(h.Class, h.Client), m.Revision, m.Stamp.Gaps)
	}
	if asked := time.Duration(q.Interval) * time.Millisecond; q.Interval != 0 && asked != h.Interval {
		h.Interval = d.renew(q, h, asked)
	}
	answer = datagram.OK
	if s.mustGo(h.Told) {
		answer = datagram.Draining
		if s.table.HasHeard(place, q.Session.Arrival) {
			s.drain.MarkRedirected(time.Now(), keyOf(h.Class, h.Client))
		}
	} else if h.Told != 0 { // the directive was withdrawn
		s.table.Tell(h.Class, h.Client, q.Session.Arrival, 0)
	}
	return answer, uint32(h.Interval / time.Millisecond), o
}

// renew changes a session's interval if the client asks for it, and returns the interval that
// now applies. A datagram doesn't say where the client is, so the new interval must be allowed
// everywhere.
func (d *datagrams) renew(q datagram.Message, h session.Heard, asked time.Duration) time.Duration {
	presence, known := d.s.cfg.Presences.Lookup(h.Class.Namespace, h.Class.Presence)
	interval := presence.Anywhere().Interval(asked, false)
	if !known || asked > interval || interval == h.Interval || !d.renewals.take(time.Now()) ||
		!d.s.table.RenewAt(session.Place(q.Session.Place), q.Session.Arrival, presence.Lease(interval)) {
		return h.Interval
	}
	d.s.recorder.Renew(keyOf(h.Class, h.Client), q.Session.Arrival, interval)
	return interval
}

// leave ends the session of a client that leaves on purpose.
func (d *datagrams) leave(q datagram.Message) session.Outcome {
	v, o := d.s.table.Depart(session.Place(q.Session.Place), q.Session.Arrival, q.Counter)
	if o != session.Accepted {
		return o
	}
	key := keyOf(v.Class, v.Client)
	d.s.recordDescriptions(d.s.descriptions.last(key))
	d.s.recorder.Left(key, v.Arrival, time.Now())
	d.s.left.Add(1)
	if v.Link != nil {
		v.Link.bye(nil)
	}
	return o
}

// refuse counts a datagram. It returns false, because there is no answer.
func (d *datagrams) refuse(from netip.AddrPort, why refusals.Reason) bool {
	d.s.refusals.Count(why)
	if d.s.log.Enabled(d.s.ctx(), slog.LevelDebug) {
		d.s.log.Debug("Datagram was refused", "reason", why, "remote", from.String())
	}
	return false
}

const (
	// maxForged is how many datagrams per second from one address may fail to open. After that,
	// the server opens datagrams from this address only if they name a session. With forgeryLog
	// counters, forged datagrams take less than a fifth of a processor, at 0.5 µs each.
	maxForged  = 256
	forgeryLog = 1024
)

// guard counts forged datagrams by address. Addresses share the counters, so that it doesn't
// grow.
type guard struct {
	seed   maphash.Seed
	since  session.Tick
	forged [forgeryLog]uint16
}

// bucket returns the counter of an address for the current second.
func (g *guard) bucket(source uint64, now session.Tick) *uint16 {
	if now-g.since >= vitals.Second {
		g.since = now
		clear(g.forged[:])
	}
	return &g.forged[maphash.Comparable(g.seed, source)%forgeryLog]
}

// sourceOf identifies an IPv4 address, or an IPv6 network of 64 bits, because one machine may
// use all addresses in it.
func sourceOf(a netip.Addr) uint64 {
	if a = a.Unmap(); a.Is4() {
		b := a.As4()
		return uint64(binary.BigEndian.Uint32(b[:]))
	}
	b := a.As16()
	return binary.BigEndian.Uint64(b[:])
}
