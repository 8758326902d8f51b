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

// Limits for the packets that a client sends.
const (
	maxPacketBytes      = 4 << 10
	maxAgentReportBytes = 256 << 10 // enough for a node agent's report with about 500 observations
)

// clientPeer is the server's side of one client connection. After CONNECT (connect.go) it has a session, and
// handles the client's packets (packets.go). There is one for every client, so it is kept small: 96 bytes.
//
// Only the goroutine that calls Feed may use its fields, unless a field's comment allows more.
type clientPeer struct {
	server *Server
	link   transport.Link

	writeMu sync.Mutex // serialises writes to link
	// sendAfterConnack is non-nil from the start of the session until CONNACK is sent. No other packet may be
	// sent before CONNACK [MQTT-3.14.0-1], so a packet that comes up earlier is deferred to this function.
	// Guarded by writeMu.
	sendAfterConnack func()

	// The next three fields are set while CONNECT is handled, before other goroutines can see the peer. They
	// never change afterwards.

	session         *session.Session[clientPeer]
	connectSequence uint64
	presenceRules   *presences.Presence // shared by all clients with the same rules

	// outBuffer collects the responses while incoming packets are being handled. It is nil at all other
	// times.
	outBuffer *[]byte
	// optionalState holds the fields that few clients need, to keep clientPeer small. It is nil until one of
	// those fields is set.
	optionalState *optionalPeerState

	// isClosing reports whether the connection is about to be closed. Further packets are then ignored.
	isClosing atomic.Bool

	// The fields below are set while the CONNECT packet is handled.

	maxOutgoingPacketBytes uint32 // the longest packet that the client accepts; 0: no limit
	mqttVersion            mqtt.Version
	rights                 auth.Rights
	isProbeOrSubscribeOnly bool // true for an agent's probe and for a subscribe-only client; neither is a member of the Presence
	isSubscribeOnly        bool // the client only subscribes to presence topics (see viewer.go)
	omitReasonStrings      bool // the client has asked for PUBACKs without reason strings and user properties

	isAuthenticating bool // authenticateAsync hasn't finished yet
	// connectMayBeStale reports whether the CONNECT may be stale: it may have been sent before the last stall of
	// this process, and the client has sent nothing since.
	connectMayBeStale bool
	isWriteClosed     bool // guarded by writeMu
}

// outBufferPool holds the buffers for clientPeer.outBuffer.
var outBufferPool = sync.Pool{New: func() any { b := make([]byte, 0, 512); return &b }}

// pendingConnect holds what the server knows about a client before it has a session.
type pendingConnect struct {
	key         record.SessionKey
	principal   auth.Principal
	willPayload []byte // nil: the client has no will
	// hasUnsupportedWillTopic reports whether the will's topic differs from the client's own presence topic.
	// Such a will is ignored.
	hasUnsupportedWillTopic bool
	// canSubscribe is true for MQTT clients and false for HTTP clients.
	canSubscribe bool
}

// optionalPeerState has the fields that few clients need, or that a client needs only while it connects.
type optionalPeerState struct {
	pendingConnect pendingConnect
	// tcpKeepAlive is set if the client's MQTT keep-alive is longer than its Presence allows. The server then
	// uses TCP keepalive probes to renew the client's lease.
	tcpKeepAlive *tcpKeepAliveTracker
	// signatureVerifier is set if heartbeats must be signed.
	signatureVerifier *signatureVerifier
	// rulesForNewLocation holds the Presence's rules for the client's current network and region. It is nil
	// if the client hasn't moved since it connected.
	rulesForNewLocation *presences.Presence
	// lastIdleReportAt is when the client last reported how long its idle connections stayed open, or 0 if it
	// never did.
	lastIdleReportAt session.Tick
	agentReports     agentReportQueue
	// subscriptions is nil until the client subscribes. clientReceiveMaximum is how many unacknowledged
	// messages the client accepts, or 0 for no limit.
	subscriptions         *clientSubscriptions
	clientReceiveMaximum  uint16
	topicsByAlias         map[uint16]string
	oversizedPublish      *oversizedPublish
	hasLargeSubscribeSlot bool // see maxLargeSubscribes
}

// optionalPeerStatePool avoids an allocation for each CONNECT, because every client needs optionalPeerState while it
// connects.
var optionalPeerStatePool = sync.Pool{New: func() any { return &optionalPeerState{} }}

// ensureOptionalState returns p.optionalState, and first takes a new value from the pool if the field is nil.
func (p *clientPeer) ensureOptionalState() *optionalPeerState {
	if p.optionalState == nil {
		p.optionalState = optionalPeerStatePool.Get().(*optionalPeerState)
	}
	return p.optionalState
}

// releaseOptionalState returns p.optionalState to the pool. The caller must not keep a reference to it.
func (p *clientPeer) releaseOptionalState() {
	*p.optionalState = optionalPeerState{}
	optionalPeerStatePool.Put(p.optionalState)
	p.optionalState = nil
}

// sessionKey returns the client's namespace, Presence and client ID. Fields that aren't known yet are empty.
func (p *clientPeer) sessionKey() record.SessionKey {
	switch {
	case p.session != nil:
		return sessionKeyOf(p.session.Key())
	case p.optionalState != nil:
		return p.optionalState.pendingConnect.key
	}
	return record.SessionKey{}
}

func sessionKeyOf(c *session.Class, client string) record.SessionKey {
	return record.SessionKey{Namespace: c.Namespace, Presence: c.Presence, Client: client}
}

// Connected implements transport.Peer.
func (p *clientPeer) Connected() bool { return p.session != nil }

// Feed implements transport.Peer.
func (p *clientPeer) Feed(b []byte, m transport.ReadInfo) (used int, ok bool) {
	if p.session != nil && mqtt.IsPingReq(b) && !p.isClosing.Load() && (p.optionalState == nil || p.optionalState.oversizedPublish == nil) {
		p.countHeartbeat(m, true) // fast path for a single PINGREQ
		p.write(mqtt.PingResp, false)
		return len(b), true
	}
	p.outBuffer = outBufferPool.Get().(*[]byte)
	for !p.isClosing.Load() && !p.isAuthenticating {
		n := p.handleNextPacket(b[used:], m)
		if n == 0 {
			break
		}
		used += n
	}
	p.flushAndReleaseBuffer()
	return used, !p.isClosing.Load()
}

// handleNextPacket handles the packet at the beginning of b, and returns its length, or 0 if it is
// incomplete.
func (p *clientPeer) handleNextPacket(b []byte, m transport.ReadInfo) int {
	if p.session == nil && len(b) > 0 && mqtt.PacketTypeOf(b[0]) != mqtt.CONNECT {
		p.refuse(refusal{cause: refusals.NotConnect, reasonCode: mqtt.ProtocolError, detail: "the first packet is not CONNECT"})
		return 0
	}
	if p.optionalState != nil && p.optionalState.oversizedPublish != nil {
		n, _ := p.discardOversizedPublish(b, m)
		return n
	}
	n, err := mqtt.PacketLength(b, p.sizeLimitForPacket(b))
	if isTooLarge(err) {
		if n, ok := p.discardOversizedPublish(b, m); ok {
			return n
		}
	}
	switch {
	case err != nil:
		p.refuseInvalidPacket(b, err)
	case n == 0:
		if len(b) > max(maxSubscribeBytes, p.maxIncomingPacketBytes()) && !p.tryTakeLargeSubscribeSlot() {
			p.refuse(*tooManyLargeSubscribesRefusal)
		}
	case p.session == nil && m.Last && n == len(b):
		p.dropStaleConnect()
	case p.session == nil:
		p.handleConnect(b[:n], m)
	default:
		p.releaseLargeSubscribeSlot()
		p.handlePacket(b[:n], m)
	}
	return n
}

// dropStaleConnect ignores a CONNECT from a client that has already closed the connection. The client has
// probably connected to another server by now, and starting a session here would end its session there.
func (p *clientPeer) dropStaleConnect() {
	p.isClosing.Store(true)
	p.logDebug("Client hung up before it was served")
	p.link.Abort()
}

// flushAndReleaseBuffer sends the buffered responses and returns the buffer to the pool.
func (p *clientPeer) flushAndReleaseBuffer() {
	p.flush()
	if cap(*p.outBuffer) <= maxPacketBytes {
		outBufferPool.Put(p.outBuffer)
	}
	p.outBuffer = nil
}

// flush sends the responses in outBuffer to the client.
func (p *clientPeer) flush() {
	if p.outBuffer != nil && len(*p.outBuffer) > 0 {
		p.write(*p.outBuffer, false)
		*p.outBuffer = (*p.outBuffer)[:0]
	}
}

// maxIncomingPacketBytes returns the size of the largest packet that the client may send.
func (p *clientPeer) maxIncomingPacketBytes() int {
	switch {
	case p.session == nil:
		return transport.MaxFirstPacket
	case p.rights.Has(auth.Report):
		return maxAgentReportBytes
	}
	return maxPacketBytes
}

// announcedPacketLimit returns the Maximum Packet Size for CONNACK.
func (p *clientPeer) announcedPacketLimit() int {
	if p.rights.Has(auth.Watch) && !p.rights.Has(auth.Report) { // agents must learn the limit for their reports
		return maxWatcherSubscribeBytes
	}
	return p.maxIncomingPacketBytes()
}

// sizeLimitForPacket returns the size limit for the packet at the start of b. SUBSCRIBE and UNSUBSCRIBE may
// exceed the limit that CONNACK announces, because MQTT 3.1.1 clients are never told that limit.
func (p *clientPeer) sizeLimitForPacket(b []byte) int {
	if p.session != nil && len(b) > 0 {
		if t := mqtt.PacketTypeOf(b[0]); t == mqtt.SUBSCRIBE || t == mqtt.UNSUBSCRIBE {
			return max(p.announcedPacketLimit(), maxSubscribeBytes)
		}
	}
	return p.maxIncomingPacketBytes()
}

// countHeartbeat counts a packet as a heartbeat, and renews the lease unless heartbeats must be signed.
func (p *clientPeer) countHeartbeat(m transport.ReadInfo, isPing bool) {
	p.server.metrics.heartbeats.Inc()
	if p.optionalState != nil {
		if p.optionalState.tcpKeepAlive != nil {
			p.updateTCPKeepAlive(m.Stamp.Tick, isPing)
		}
		if p.optionalState.signatureVerifier != nil {
			return
		}
	}
	p.renewLease(m)
}

// renewLease renews the session's lease after a heartbeat. A heartbeat that is read right after a stall of
// this process may be stale, so it isn't passed to the recorder as proof that the client is connected. It
// still renews the lease, because a client with a long interval would otherwise be marked offline.
func (p *clientPeer) renewLease(m transport.ReadInfo) {
	recorderNeedsPacket := p.session.Beat(m.Stamp.Tick)
	if !m.Trusted {
		return
	}
	p.connectMayBeStale = false
	if recorderNeedsPacket && !p.isProbeOrSubscribeOnly && !m.Last { // a client that has hung up may be at another server by now
		p.server.sessionRecorder.ObservePacket(p.sessionKey(), m.Revision, m.Stamp.Gaps)
	}
}

func (p *clientPeer) refuseInvalidPacket(b []byte, err error) {
	r := refusal{cause: refusals.Malformed, reasonCode: mqtt.MalformedPacket, detail: err.Error()}
	if e, ok := errors.AsType[*mqtt.PacketError](err); ok {
		r.reasonCode, r.detail = e.Reason, e.Detail
		switch e.Reason {
		case mqtt.PacketTooLarge:
			r.cause = refusals.TooLarge
		case mqtt.ProtocolError:
			r.cause = refusals.Protocol
		case mqtt.TopicAliasInvalid:
			r.cause = refusals.Alias
		}
	}
	if p.mqttVersion == 0 {
		p.mqttVersion = mqtt.PeekVersion(b)
	}
	p.refuse(r)
}

func isTooLarge(err error) bool {
	e, ok := errors.AsType[*mqtt.PacketError](err)
	return ok && e.Reason == mqtt.PacketTooLarge
}

// refusal describes why a client or one of its packets is refused.
type refusal struct {
	cause      refusals.Reason // the "reason" label in the metric of refusals
	reasonCode mqtt.ReasonCode
	detail     string
	// redirectAddress and serverHints name other servers that the client should use. retryAfter is how long
	// the client should wait before it retries. Fields with a zero value aren't sent.
	redirectAddress string
	serverHints     []wire.ServerHint
	retryAfter      time.Duration
	// keepConnectionOpen prevents a disconnect, even if a disconnect is the only way to tell the client about
	// the refusal.
	keepConnectionOpen bool
	// mustNotLookAccepted closes the connection in place of an acknowledgement that can't carry the refusal.
	mustNotLookAccepted bool
}

func (r refusal) userProperties() []mqtt.UserProperty {
	var users []mqtt.UserProperty
	if len(r.serverHints) > 0 {
		users = append(users, mqtt.UserProperty{Name: wire.PropServers, Value: wire.FormatServers(r.serverHints)})
	}
	if r.retryAfter > 0 {
		users = append(users, mqtt.UserProperty{Name: wire.PropRetryAfter, Value: formatMillis(r.retryAfter)})
	}
	return users
}

// reachableServers returns the servers that the client can reach, with the addresses for its protocol.
func (p *clientPeer) reachableServers(servers []wire.ServerHint) []wire.ServerHint {
	if !p.link.WebSocket() || p.server.cfg.AdvertiseWebSocket == "" {
		return servers
	}
	return p.server.serverDirectory.toWebSocketHints(servers)
}

// reachableAddress is like reachableServers for one address. It returns an empty string if the client can't
// reach that server.
func (p *clientPeer) reachableAddress(address string) string {
	if l := p.reachableServers([]wire.ServerHint{{Address: address}}); len(l) > 0 {
		return l[0].Address
	}
	return ""
}

// refuse sends the client the reason for its refusal, as far as its MQTT version allows, and disconnects it.
func (p *clientPeer) refuse(r refusal) {
	r.serverHints, r.redirectAddress = p.reachableServers(r.serverHints), p.reachableAddress(r.redirectAddress)
	p.flush()
	p.server.refusalLog.Count(r.cause)
	p.logDebug("Client was refused", "reason", r.cause, "code", r.reasonCode.String(), "detail", r.detail)
	p.warnRefusedConnect(r)
	switch {
	case p.session == nil && (p.mqttVersion.IsSupported() || r.reasonCode == mqtt.UnsupportedVersion):
		c := mqtt.Connack{Version: p.mqttVersion, Reason: r.reasonCode, ServerReference: r.redirectAddress, ReasonString: r.detail, UserProperties: r.userProperties()}
		p.sendAndClose(c.Append(nil, p.maxOutgoingPacketBytes))
	case p.session != nil:
		p.sendDisconnect(mqtt.ServerDisconnect{Reason: r.reasonCode, ServerReference: r.redirectAddress, ReasonString: r.detail, UserProperties: r.userProperties()})
	default:
		p.sendAndClose(nil)
	}
}

// sendDisconnect disconnects a client that has a session. Only MQTT 5 clients get the DISCONNECT packet with
// the reason. It is safe for concurrent use.
func (p *clientPeer) sendDisconnect(g mqtt.ServerDisconnect) {
	if p.mqttVersion != mqtt.V5 {
		p.sendAndClose(nil)
		return
	}
	p.sendAndClose(g.Append(nil, p.maxOutgoingPacketBytes))
}

// sendAndClose sends a final packet and closes the connection. It is safe for concurrent use.
func (p *clientPeer) sendAndClose(lastPacket []byte) {
	if p.isClosing.Swap(true) {
		return
	}
	send := func() { p.write(lastPacket, true) }
	p.writeMu.Lock()
	if p.sendAfterConnack != nil {
		p.sendAfterConnack, send = send, func() {}
	}
	p.writeMu.Unlock()
	send()
}

// flushConnack sends CONNACK, followed by any packet that was deferred until after CONNACK.
func (p *clientPeer) flushConnack() {
	p.flush()
	p.writeMu.Lock()
	deferred := p.sendAfterConnack
	p.sendAfterConnack = nil
	p.writeMu.Unlock()
	if deferred != nil {
		deferred()
	}
}

// write writes to the client, and then closes the connection if closeAfter is true. It is safe for concurrent
// use.
func (p *clientPeer) write(b []byte, closeAfter bool) {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	if p.isWriteClosed {
		return
	}
	if len(b) > 0 {
		if err := p.link.Write(b); err != nil {
			p.isWriteClosed = true
			p.isClosing.Store(true)
			p.link.Abort()
			return
		}
	}
	if closeAfter {
		p.isWriteClosed = true
		p.link.Finish()
	}
}

// logDebug logs a debug message with the client's ID and address.
func (p *clientPeer) logDebug(message string, args ...any) {
	if p.server.log.Enabled(p.server.serverContext(), slog.LevelDebug) {
		p.logDebugForClient(p.sessionKey().Client, message, args...)
	}
}

// logDebugForClient is like logDebug, but takes the client ID as an argument. Other goroutines use it,
// because only the goroutine that calls Feed may read the ID from the peer.
func (p *clientPeer) logDebugForClient(client, message string, args ...any) {
	if p.server.log.Enabled(p.server.serverContext(), slog.LevelDebug) {
		p.server.log.Debug(message, append( //nolint:sloglint // constant at every caller
			args, "remote", p.link.Remote(), "client", client)...)
	}
}
