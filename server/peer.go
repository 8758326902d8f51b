package server

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// Limits of what a client may send, in bytes.
const (
	maxPacket = 4 << 10
	maxReport = 256 << 10 // for agents: some 500 observations
)

// peer is the server's side of one connection. After CONNECT (connect.go) it has a session,
// and handles the client's packets (packets.go). There is one for every client, so it is
// kept small: 96 bytes.
//
// Its fields belong to the goroutine that calls Feed, if their comment doesn't say otherwise.
type peer struct {
	s    *Server
	link transport.Link

	mu sync.Mutex // serialises writes to link
	// parting is set from the beginning of the session until CONNACK is sent, because no other
	// packet may be sent first [MQTT-3.14.0-1]. It sends the packet that had to wait. Guarded
	// by mu.
	parting func()

	// CONNECT sets these fields before others can see the peer. They don't change.

	session  *session.Session[peer]
	arrival  uint64
	presence *presences.Presence // shared by all clients with the same rules

	// out collects the answers while packets are being handled; nil otherwise.
	out *[]byte
	// more has the fields that few clients need; nil: none of them is set.
	more *more

	// leaving: the connection is about to be closed, and what the client sends is ignored.
	leaving atomic.Bool

	// CONNECT sets these fields, too.

	limit   uint32 // the longest packet that the client accepts, in bytes; 0: any
	version mqtt.Version
	rights  auth.Rights
	probe   bool // an agent's probe or a viewer, and not a member
	viewer  bool // it only subscribes (viewer.go)
	quiet   bool // it wants no reason strings and user properties in PUBACK

	waiting bool // CONNECT is being checked
	// doubtful: the client may have sent CONNECT before this process was last suspended, and
	// has sent nothing since.
	doubtful bool
	closed   bool // nothing more may be written; guarded by mu
}

// outs are buffers for answers.
var outs = sync.Pool{New: func() any { b := make([]byte, 0, 512); return &b }}

// entering has what the server knows about a client before it has a session.
type entering struct {
	key       record.SessionKey
	principal auth.Principal
	will      []byte // nil: none
	// foreignWill: the will is for another topic than the client's own.
	foreignWill bool
	// mayView: the client may become a viewer, because it uses MQTT.
	mayView bool
}

// more has the fields that few clients need, or that a client needs only while it connects.
type more struct {
	entering entering
	// lifeline is set if the client may be silent for longer than its interval.
	lifeline *lifeline
	// signature is set if heartbeats must be signed.
	signature *signature
	// moved has the rules for the client's new network and region; nil: they are as in CONNECT.
	moved *presences.Presence
	// reported is when the client last reported outcomes; 0: never.
	reported session.Tick
	reports  reports
	// subscriptions; nil: none. takes is how many unacknowledged messages the client
	// accepts; 0: any number.
	subscriptions *subscriptions
	takes         uint16
	aliases       map[uint16]string // topics by alias
	passing       *passing
}

// mores are used again, because every client needs one while it connects.
var mores = sync.Pool{New: func() any { return &more{} }}

// extra returns more, which it creates if needed.
func (p *peer) extra() *more {
	if p.more == nil {
		p.more = mores.Get().(*more)
	}
	return p.more
}

// forget empties more. Nothing may refer to it any longer.
func (p *peer) forget() {
	*p.more = more{}
	mores.Put(p.more)
	p.more = nil
}

// key identifies the client. Parts that aren't known yet are empty.
func (p *peer) key() record.SessionKey {
	switch {
	case p.session != nil:
		return keyOf(p.session.Key())
	case p.more != nil:
		return p.more.entering.key
	}
	return record.SessionKey{}
}

func keyOf(c *session.Class, client string) record.SessionKey {
	return record.SessionKey{Namespace: c.Namespace, Presence: c.Presence, Client: client}
}

// Connected implements transport.Peer.
func (p *peer) Connected() bool { return p.session != nil }

// Gone implements transport.Peer. The session lasts until its lease ends, so that the client
// can reconnect.
func (p *peer) Gone() {
	left := !p.leaving.Swap(true)
	p.unwatch()
	if p.session == nil {
		return
	}
	if p.more != nil {
		p.more.lifeline.end()
	}
	if p.viewer {
		p.s.table.Leave(p.session, p)
	}
	if p.doubtful && left { // the client had given up before its CONNECT was read
		if v, ok := p.s.table.Abandon(p.session, p); ok && !p.probe {
			p.s.recorder.Left(p.key(), v.Arrival, time.Now())
		}
	}
	p.s.table.Release(p.session, p)
}

// Feed implements transport.Peer.
func (p *peer) Feed(b []byte, m transport.Moment) (used int, ok bool) {
	if p.session != nil && mqtt.IsPing(b) && !p.leaving.Load() && (p.more == nil || p.more.passing == nil) {
		p.beat(m, true) // the hot path
		p.deliver(mqtt.Pong, false)
		return len(b), true
	}
	p.out = outs.Get().(*[]byte)
	for !p.leaving.Load() && !p.waiting {
		n := p.next(b[used:], m)
		if n == 0 {
			break
		}
		used += n
	}
	p.answer()
	return used, !p.leaving.Load()
}

// next handles the packet at the beginning of b, and returns its length; 0: it is incomplete.
func (p *peer) next(b []byte, m transport.Moment) int {
	if p.session == nil && len(b) > 0 && mqtt.TypeOf(b[0]) != mqtt.CONNECT {
		p.refuse(refusal{why: refusals.NotConnect, reason: mqtt.ProtocolError, detail: "the first packet is not CONNECT"})
		return 0
	}
	if p.more != nil && p.more.passing != nil {
		n, _ := p.pass(b, m)
		return n
	}
	n, err := mqtt.Frame(b, p.longestNow(b))
	if tooLarge(err) {
		if n, ok := p.pass(b, m); ok {
			return n
		}
	}
	switch {
	case err != nil:
		p.broken(b, err)
	case n == 0:
	case p.session == nil && m.Last && n == len(b):
		p.abandoned()
	case p.session == nil:
		p.connect(b[:n], m)
	default:
		p.packet(b[:n], m)
	}
	return n
}

// abandoned ignores the CONNECT of a client that has hung up since. It has probably connected to
// another server, and would lose its session there.
func (p *peer) abandoned() {
	p.leaving.Store(true)
	p.log("Client hung up before it was served")
	p.link.Abort()
}

// answer sends the collected answers and releases their buffer.
func (p *peer) answer() {
	p.flush()
	if cap(*p.out) <= maxPacket {
		outs.Put(p.out)
	}
	p.out = nil
}

// flush sends the answers collected so far.
func (p *peer) flush() {
	if p.out != nil && len(*p.out) > 0 {
		p.deliver(*p.out, false)
		*p.out = (*p.out)[:0]
	}
}

// longest returns the longest packet that the client may send, in bytes.
func (p *peer) longest() int {
	switch {
	case p.session == nil:
		return transport.MaxFirstPacket
	case p.rights.Has(auth.Report):
		return maxReport
	}
	return maxPacket
}

// longestNow returns the longest packet that may begin with b. SUBSCRIBE may be longer than
// CONNACK says, because clients of version 3.1.1 don't learn the limit.
func (p *peer) longestNow(b []byte) int {
	if p.session != nil && len(b) > 0 {
		if t := mqtt.TypeOf(b[0]); t == mqtt.SUBSCRIBE || t == mqtt.UNSUBSCRIBE {
			return max(p.longest(), maxSubscribe)
		}
	}
	return p.longest()
}

// beat counts a packet as a heartbeat, unless heartbeats must be signed.
func (p *peer) beat(m transport.Moment, ping bool) {
	p.s.metrics.beats.Inc()
	if p.more != nil {
		if p.more.lifeline != nil {
			p.kept(m.Stamp.Tick, ping)
		}
		if p.more.signature != nil {
			return
		}
	}
	p.alive(m)
}

// alive records a heartbeat. The first one after this process was suspended doesn't prove that
// the client is still there. But it renews the lease, because a client with a long interval
// would otherwise count as offline.
func (p *peer) alive(m transport.Moment) {
	attended := p.session.Beat(m.Stamp.Tick)
	if !m.Trusted {
		return
	}
	p.doubtful = false
	if attended && !p.probe {
		p.s.recorder.Packet(p.key(), m.Revision, m.Stamp.Gaps)
	}
}

// broken refuses a client that has sent an invalid packet.
func (p *peer) broken(b []byte, err error) {
	r := refusal{why: refusals.Malformed, reason: mqtt.Malformed, detail: err.Error()}
	var e *mqtt.Error
	if errors.As(err, &e) {
		r.reason, r.detail = e.Reason, e.Detail
		switch e.Reason {
		case mqtt.TooLarge:
			r.why = refusals.TooLarge
		case mqtt.ProtocolError:
			r.why = refusals.Protocol
		case mqtt.TopicAliasInvalid:
			r.why = refusals.Alias
		}
	}
	if p.version == 0 {
		p.version = mqtt.PeekVersion(b)
	}
	p.refuse(r)
}

func tooLarge(err error) bool {
	e, ok := errors.AsType[*mqtt.Error](err)
	return ok && e.Reason == mqtt.TooLarge
}

// refusal says why a client or one of its packets is refused.
type refusal struct {
	why    refusals.Reason // for the counter
	reason mqtt.Reason
	detail string
	// reference and servers are other servers to use. retryAfter is when to try again. Zero
	// values aren't sent.
	reference  string
	servers    []wire.ServerHint
	retryAfter time.Duration
	// tolerated: the client stays connected, even if it can't be told.
	tolerated bool
}

func (r refusal) users() []mqtt.User {
	var users []mqtt.User
	if len(r.servers) > 0 {
		users = append(users, mqtt.User{Name: wire.PropServers, Value: wire.FormatServers(r.servers)})
	}
	if r.retryAfter > 0 {
		users = append(users, mqtt.User{Name: wire.PropRetryAfter, Value: milliseconds(r.retryAfter)})
	}
	return users
}

// reaches returns the servers that the client can reach, with the addresses for its protocol.
func (p *peer) reaches(servers []wire.ServerHint) []wire.ServerHint {
	if !p.link.WebSocket() || p.s.cfg.AdvertiseWebSocket == "" {
		return servers
	}
	return p.s.directory.byWebSocket(servers)
}

// reachesOne is reaches for one address. It returns an empty text if the client can't reach
// that server.
func (p *peer) reachesOne(address string) string {
	if l := p.reaches([]wire.ServerHint{{Address: address}}); len(l) > 0 {
		return l[0].Address
	}
	return ""
}

// refuse tells the client why it is refused, as its MQTT version allows, and disconnects it.
func (p *peer) refuse(r refusal) {
	r.servers, r.reference = p.reaches(r.servers), p.reachesOne(r.reference)
	p.flush()
	p.s.refusals.Count(r.why)
	p.log("Client was refused", "reason", r.why, "code", r.reason.String(), "detail", r.detail)
	p.notify(r)
	switch {
	case p.session == nil && (p.version.Known() || r.reason == mqtt.UnsupportedVersion):
		c := mqtt.Connack{Version: p.version, Reason: r.reason, Reference: r.reference, Text: r.detail, User: r.users()}
		p.bye(c.Append(nil, p.limit))
	case p.session != nil:
		p.goodbye(mqtt.Goodbye{Reason: r.reason, Reference: r.reference, Text: r.detail, User: r.users()})
	default:
		p.bye(nil)
	}
}

// goodbye disconnects a client that has a session, and says why if its version is 5. It is
// safe for concurrent use.
func (p *peer) goodbye(g mqtt.Goodbye) {
	if p.version != mqtt.V5 {
		p.bye(nil)
		return
	}
	p.bye(g.Append(nil, p.limit))
}

// bye sends a last packet after the other answers, and disconnects the client. It is safe for
// concurrent use.
func (p *peer) bye(last []byte) {
	if p.leaving.Swap(true) {
		return
	}
	send := func() { p.deliver(last, true) }
	p.mu.Lock()
	if p.parting != nil {
		p.parting, send = send, func() {}
	}
	p.mu.Unlock()
	send()
}

// greet sends CONNACK, and what had to wait for it.
func (p *peer) greet() {
	p.flush()
	p.mu.Lock()
	parting := p.parting
	p.parting = nil
	p.mu.Unlock()
	if parting != nil {
		parting()
	}
}

// deliver writes to the client, and disconnects it after the last packet. It is safe for
// concurrent use.
func (p *peer) deliver(b []byte, last bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	if len(b) > 0 {
		if err := p.link.Write(b); err != nil {
			p.closed = true
			p.leaving.Store(true)
			p.link.Abort()
			return
		}
	}
	if last {
		p.closed = true
		p.link.Finish()
	}
}

// log logs a debug message about the client.
func (p *peer) log(message string, args ...any) {
	if p.s.log.Enabled(p.s.ctx(), slog.LevelDebug) {
		p.logAbout(p.key().Client, message, args...)
	}
}

// logAbout does the same as log. Other goroutines use it, because only the goroutine that calls
// Feed may read the client's ID from the peer.
func (p *peer) logAbout(client, message string, args ...any) {
	if p.s.log.Enabled(p.s.ctx(), slog.LevelDebug) {
		p.s.log.Debug(message, append( //nolint:sloglint // constant at every caller
			args, "remote", p.link.Remote(), "client", client)...)
	}
}
