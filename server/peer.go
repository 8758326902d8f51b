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
	maxPacketBytes = 4 << 10
	maxReportBytes = 256 << 10 // for agents: about 500 observations
)

// clientPeer is the server's side of one client connection. After CONNECT (connect.go) it has a session, and
// handles the client's packets (packets.go). There is one for every client, so it is kept small: 96 bytes.
//
// Only the goroutine that calls Feed may use its fields, unless a field's comment allows more.
type clientPeer struct {
	server *Server
	link   transport.Link

	writeMu sync.Mutex // serialises writes to link
	// deferredSend is set from the start of the session until CONNACK is sent, because no other packet may be
	// sent first [MQTT-3.14.0-1]. It sends the packet that had to wait. Guarded by writeMu.
	deferredSend func()

	// CONNECT sets these fields before other goroutines can see the peer. They don't change.

	session       *session.Session[clientPeer]
	arrivalNumber uint64
	presenceRules *presences.Presence // shared by all clients with the same rules

	// outBuffer collects the answers while packets are being handled; nil otherwise.
	outBuffer *[]byte
	// extras has the fields that few clients need; nil: none of them is set.
	extras *peerExtras

	// isClosing reports whether the connection is about to be closed. Further packets are then ignored.
	isClosing atomic.Bool

	// CONNECT also sets the fields below.

	maxOutgoingBytes uint32 // the longest packet that the client accepts; 0: no limit
	version          mqtt.Version
	rights           auth.Rights
	isProbeOrViewer  bool // probes and viewers aren't members of the Presence
	isViewer         bool // the client only subscribes (viewer.go)
	omitProblemInfo  bool // the client wants no reason strings and user properties in PUBACK

	isAuthenticating bool // authenticateAsync hasn't finished yet
	// isUnproven reports whether the CONNECT may be stale: it may have been sent before the last pause of
	// this process, and the client has sent nothing since.
	isUnproven    bool
	isWriteClosed bool // guarded by writeMu
}

// outBufferPool holds the buffers for clientPeer.outBuffer.
var outBufferPool = sync.Pool{New: func() any { b := make([]byte, 0, 512); return &b }}

// pendingConnect holds what the server knows about a client before it has a session.
type pendingConnect struct {
	key       record.SessionKey
	principal auth.Principal
	will      []byte // nil: the client has no will
	// hasForeignWillTopic reports whether the will is for another topic than the client's own.
	hasForeignWillTopic bool
	// canBeViewer is true for MQTT clients. An HTTP client can't subscribe.
	canBeViewer bool
}

// peerExtras has the fields that few clients need, or that a client needs only while it connects.
type peerExtras struct {
	connecting pendingConnect
	// tcpKeepAlive is set if the client may ping less often than required, so that TCP keepalive renews its
	// lease.
	tcpKeepAlive *tcpKeepAliveTracker
	// verifier is set if heartbeats must be signed.
	verifier *signatureVerifier
	// relocatedRules has the rules for the client's new network and region; nil: unchanged since CONNECT.
	relocatedRules *presences.Presence
	// outcomesReportedAt is when the client last reported which idle periods its connections have survived;
	// 0: never.
	outcomesReportedAt session.Tick
	reports            reportQueue
	// subscriptions is nil until the client subscribes. receiveMaximum is how many unacknowledged messages
	// the client accepts; 0: any number.
	subscriptions  *clientSubscriptions
	receiveMaximum uint16
	topicsByAlias  map[uint16]string
	oversized      *oversizedPublish
}

// peerExtrasPool avoids an allocation for each CONNECT, because every client needs peerExtras while it
// connects.
var peerExtrasPool = sync.Pool{New: func() any { return &peerExtras{} }}

// ensureExtras returns p.extras, which it takes from the pool if it is nil.
func (p *clientPeer) ensureExtras() *peerExtras {
	if p.extras == nil {
		p.extras = peerExtrasPool.Get().(*peerExtras)
	}
	return p.extras
}

// releaseExtras returns p.extras to the pool. Nothing may refer to it afterwards.
func (p *clientPeer) releaseExtras() {
	*p.extras = peerExtras{}
	peerExtrasPool.Put(p.extras)
	p.extras = nil
}

// sessionKey identifies the client. Parts that aren't known yet are empty.
func (p *clientPeer) sessionKey() record.SessionKey {
	switch {
	case p.session != nil:
		return sessionKeyOf(p.session.Key())
	case p.extras != nil:
		return p.extras.connecting.key
	}
	return record.SessionKey{}
}

func sessionKeyOf(c *session.Class, client string) record.SessionKey {
	return record.SessionKey{Namespace: c.Namespace, Presence: c.Presence, Client: client}
}

// Connected implements transport.Peer.
func (p *clientPeer) Connected() bool { return p.session != nil }

// Gone implements transport.Peer. The session lasts until its lease ends, so that the client
// can reconnect.
func (p *clientPeer) Gone() {
	closedByClient := !p.isClosing.Swap(true)
	p.endSubscriptions()
	if p.session == nil {
		return
	}
	if p.extras != nil {
		p.extras.tcpKeepAlive.stop()
	}
	if p.isViewer {
		p.server.sessions.Leave(p.session, p)
	}
	if p.isUnproven && closedByClient { // the client had given up before its CONNECT was read
		if v, ok := p.server.sessions.Abandon(p.session, p); ok && !p.isProbeOrViewer {
			p.server.recorder.RecordLeave(p.sessionKey(), v.Arrival, time.Now())
		}
	}
	p.server.sessions.Release(p.session, p)
}

// Feed implements transport.Peer.
func (p *clientPeer) Feed(b []byte, m transport.ReadInfo) (used int, ok bool) {
	if p.session != nil && mqtt.IsPingReq(b) && !p.isClosing.Load() && (p.extras == nil || p.extras.oversized == nil) {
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
	if p.session == nil && len(b) > 0 && mqtt.TypeOf(b[0]) != mqtt.CONNECT {
		p.refuse(refusal{cause: refusals.NotConnect, reasonCode: mqtt.ProtocolError, detail: "the first packet is not CONNECT"})
		return 0
	}
	if p.extras != nil && p.extras.oversized != nil {
		n, _ := p.discardOversizedPublish(b, m)
		return n
	}
	n, err := mqtt.PacketLength(b, p.maxIncomingBytesFor(b))
	if isTooLarge(err) {
		if n, ok := p.discardOversizedPublish(b, m); ok {
			return n
		}
	}
	switch {
	case err != nil:
		p.refuseInvalidPacket(b, err)
	case n == 0:
	case p.session == nil && m.Last && n == len(b):
		p.dropStaleConnect()
	case p.session == nil:
		p.handleConnect(b[:n], m)
	default:
		p.handlePacket(b[:n], m)
	}
	return n
}

// dropStaleConnect ignores the CONNECT of a client that has hung up since. The client has probably connected
// to another server, and would lose its session there.
func (p *clientPeer) dropStaleConnect() {
	p.isClosing.Store(true)
	p.logDebug("Client hung up before it was served")
	p.link.Abort()
}

// flushAndReleaseBuffer sends the collected answers and releases their buffer.
func (p *clientPeer) flushAndReleaseBuffer() {
	p.flush()
	if cap(*p.outBuffer) <= maxPacketBytes {
		outBufferPool.Put(p.outBuffer)
	}
	p.outBuffer = nil
}

// flush sends the answers collected so far.
func (p *clientPeer) flush() {
	if p.outBuffer != nil && len(*p.outBuffer) > 0 {
		p.write(*p.outBuffer, false)
		*p.outBuffer = (*p.outBuffer)[:0]
	}
}

// maxIncomingBytes returns the size of the largest packet that the client may send.
func (p *clientPeer) maxIncomingBytes() int {
	switch {
	case p.session == nil:
		return transport.MaxFirstPacket
	case p.rights.Has(auth.Report):
		return maxReportBytes
	}
	return maxPacketBytes
}

// maxIncomingBytesFor returns the size limit for the packet that begins with b. SUBSCRIBE may exceed the
// limit in CONNACK, because clients of version 3.1.1 don't learn that limit.
func (p *clientPeer) maxIncomingBytesFor(b []byte) int {
	if p.session != nil && len(b) > 0 {
		if t := mqtt.TypeOf(b[0]); t == mqtt.SUBSCRIBE || t == mqtt.UNSUBSCRIBE {
			return max(p.maxIncomingBytes(), maxSubscribeBytes)
		}
	}
	return p.maxIncomingBytes()
}

// countHeartbeat counts a packet as a heartbeat, and renews the lease unless heartbeats must be signed.
func (p *clientPeer) countHeartbeat(m transport.ReadInfo, isPing bool) {
	p.server.metrics.heartbeats.Inc()
	if p.extras != nil {
		if p.extras.tcpKeepAlive != nil {
			p.updateTCPKeepAlive(m.Stamp.Tick, isPing)
		}
		if p.extras.verifier != nil {
			return
		}
	}
	p.renewLease(m)
}

// renewLease renews the session's lease after a heartbeat. The first heartbeat after a pause of this process
// doesn't prove that the client is still connected. But it renews the lease, because a client with a long
// interval would otherwise count as offline.
func (p *clientPeer) renewLease(m transport.ReadInfo) {
	recorderNeedsPacket := p.session.Beat(m.Stamp.Tick)
	if !m.Trusted {
		return
	}
	p.isUnproven = false
	if recorderNeedsPacket && !p.isProbeOrViewer {
		p.server.recorder.ObservePacket(p.sessionKey(), m.Revision, m.Stamp.Gaps)
	}
}

func (p *clientPeer) refuseInvalidPacket(b []byte, err error) {
	r := refusal{cause: refusals.Malformed, reasonCode: mqtt.MalformedPacket, detail: err.Error()}
	var e *mqtt.PacketError
	if errors.As(err, &e) {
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
	if p.version == 0 {
		p.version = mqtt.PeekVersion(b)
	}
	p.refuse(r)
}

func isTooLarge(err error) bool {
	e, ok := errors.AsType[*mqtt.PacketError](err)
	return ok && e.Reason == mqtt.PacketTooLarge
}

// refusal describes why a client or one of its packets is refused.
type refusal struct {
	cause      refusals.Reason // the label of the metric
	reasonCode mqtt.ReasonCode
	detail     string
	// serverReference and serverHints name other servers to use. retryAfter is when to try again. Zero values
	// aren't sent.
	serverReference string
	serverHints     []wire.ServerHint
	retryAfter      time.Duration
	// keepsConnection leaves the client connected, even if no acknowledgement can carry the refusal.
	keepsConnection bool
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
	return p.server.directory.toWebSocketHints(servers)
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
	r.serverHints, r.serverReference = p.reachableServers(r.serverHints), p.reachableAddress(r.serverReference)
	p.flush()
	p.server.refusals.Count(r.cause)
	p.logDebug("Client was refused", "reason", r.cause, "code", r.reasonCode.String(), "detail", r.detail)
	p.warnRefusedConnect(r)
	switch {
	case p.session == nil && (p.version.IsSupported() || r.reasonCode == mqtt.UnsupportedVersion):
		c := mqtt.Connack{Version: p.version, Reason: r.reasonCode, ServerReference: r.serverReference, ReasonString: r.detail, UserProperties: r.userProperties()}
		p.sendAndClose(c.Append(nil, p.maxOutgoingBytes))
	case p.session != nil:
		p.sendDisconnect(mqtt.ServerDisconnect{Reason: r.reasonCode, ServerReference: r.serverReference, ReasonString: r.detail, UserProperties: r.userProperties()})
	default:
		p.sendAndClose(nil)
	}
}

// sendDisconnect disconnects a client that has a session. Only MQTT 5 clients get the DISCONNECT packet with
// the reason. It is safe for concurrent use.
func (p *clientPeer) sendDisconnect(g mqtt.ServerDisconnect) {
	if p.version != mqtt.V5 {
		p.sendAndClose(nil)
		return
	}
	p.sendAndClose(g.Append(nil, p.maxOutgoingBytes))
}

// sendAndClose sends a last packet after the other answers, and disconnects the client. It is safe for
// concurrent use.
func (p *clientPeer) sendAndClose(lastPacket []byte) {
	if p.isClosing.Swap(true) {
		return
	}
	send := func() { p.write(lastPacket, true) }
	p.writeMu.Lock()
	if p.deferredSend != nil {
		p.deferredSend, send = send, func() {}
	}
	p.writeMu.Unlock()
	send()
}

// flushConnack sends CONNACK, and then the packet that had to wait for it, if there is one.
func (p *clientPeer) flushConnack() {
	p.flush()
	p.writeMu.Lock()
	deferred := p.deferredSend
	p.deferredSend = nil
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
