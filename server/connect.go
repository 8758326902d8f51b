package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

const (
	// authenticationTimeout limits the time for checking a credential.
	authenticationTimeout = 5 * time.Second
	// maxUnackedClientPublishes is how many PUBLISH packets a client may send before it must wait for a
	// PUBACK. It is the server's MQTT Receive Maximum.
	maxUnackedClientPublishes = 8
)

// handleConnect handles CONNECT, a client's first packet, in three steps:
//
//  1. precheckConnect runs the checks that need no I/O.
//  2. authenticateOrRefundRateLimit checks the credential, which may take a while.
//  3. finishConnect checks whether the server has room, starts the session and answers.
func (p *clientPeer) handleConnect(frame []byte, m transport.ReadInfo) {
	c, err := mqtt.ParseConnect(frame)
	p.mqttVersion, p.maxOutgoingPacketBytes, p.omitReasonStrings = c.Version, c.MaximumPacketSize, c.OmitProblemInfo
	if err != nil {
		p.refuseInvalidConnect(err)
		return
	}
	p.ensureOptionalState().pendingConnect = pendingConnect{key: record.SessionKey{Client: c.ClientID}, canSubscribe: true}
	if r := p.precheckConnect(c); r != nil {
		p.refuse(*r)
		return
	}
	if p.server.isAuthNonBlocking {
		p.finishConnect(c, m, p.authenticateOrRefundRateLimit(c))
		return
	}
	p.authenticateAsync(c, m)
}

// authenticateAsync checks a credential in the background, so that other clients needn't wait.
func (p *clientPeer) authenticateAsync(c mqtt.Connect, m transport.ReadInfo) {
	c.Password = bytes.Clone(c.Password) // the read buffer is reused for the next read
	p.isAuthenticating = true
	var r *refusal
	p.link.Aside(func() { r = p.authenticateOrRefundRateLimit(c) }, func() {
		p.isAuthenticating = false
		if p.isClosing.Load() {
			return
		}
		ownsBuffer := p.outBuffer == nil // if outBuffer is already set, Feed is still running and will flush it
		if ownsBuffer {
			p.outBuffer = outBufferPool.Get().(*[]byte)
		}
		p.finishConnect(c, m, r)
		if ownsBuffer {
			p.flushAndReleaseBuffer()
		}
	})
}

func (p *clientPeer) refuseInvalidConnect(err error) {
	var e *mqtt.PacketError
	if errors.As(err, &e) && e.Reason == mqtt.UnsupportedVersion {
		p.refuse(refusal{cause: refusals.Version, reasonCode: e.Reason, detail: e.Detail})
		return
	}
	p.refuseInvalidPacket(nil, err)
}

// precheckConnect runs the checks of a CONNECT packet that need no I/O. They run before authentication, so
// they must not reveal whether another client has a session.
func (p *clientPeer) precheckConnect(c mqtt.Connect) *refusal {
	if r := p.checkConnectionLimit(); r != nil {
		return r
	}
	if r := p.validateConnect(c); r != nil {
		return r
	}
	p.isProbeOrSubscribeOnly = userProperty(c.UserProperties, wire.PropProbeSession) == "1"
	return p.checkConnectRate(p.isProbeOrSubscribeOnly)
}

// checkConnectionLimit refuses a connection that exceeds the limit of its address or its listener.
func (p *clientPeer) checkConnectionLimit() *refusal {
	limit := p.link.Exceeded()
	if limit == "" {
		return nil
	}
	detail := "your address has too many connections: close some, or have --connections-per-address raised"
	if limit == refusals.Listener {
		detail = "this listener has too many connections: try another server"
	}
	return &refusal{cause: limit, reasonCode: mqtt.QuotaExceeded, detail: detail, retryAfter: 5 * time.Second, serverHints: p.server.serverDirectory.mqttServerHints()}
}

// checkConnectRate refuses a client if too many connect at once.
func (p *clientPeer) checkConnectRate(probe bool) *refusal {
	wait, ok := p.server.connectLimiter.Admit(time.Now(), probe)
	if ok {
		return nil
	}
	return &refusal{cause: refusals.Busy, reasonCode: mqtt.ServerBusy, detail: "too many clients connect at once: wait, and try again", retryAfter: wait, serverHints: p.server.serverDirectory.mqttServerHints()}
}

// validateConnect checks the client's ID, Presence, network, region and will.
func (p *clientPeer) validateConnect(c mqtt.Connect) *refusal {
	if r := p.checkClientID(c); r != nil {
		return r
	}
	if c.AuthMethod != "" {
		return &refusal{cause: refusals.Credentials, reasonCode: mqtt.BadAuthMethod, detail: "the server has no extended authentication: send the token as the password"}
	}
	namespace, presence, err := wire.ParseUserName(c.UserName)
	if err != nil {
		return &refusal{cause: refusals.UserName, reasonCode: mqtt.BadUserNameOrPassword, detail: err.Error()}
	}
	p.optionalState.pendingConnect.key.Namespace, p.optionalState.pendingConnect.key.Presence = namespace, presence
	if !p.server.hasSyncedPresences() {
		return &refusal{cause: refusals.Starting, reasonCode: mqtt.ServerUnavailable, detail: "the server has just started: try again in a second", retryAfter: time.Second}
	}
	found, known := p.server.cfg.Presences.Lookup(namespace, presence)
	if !known {
		return &refusal{cause: refusals.Presence, reasonCode: mqtt.BadUserNameOrPassword, detail: fmt.Sprintf(
			"there is no Presence %s/%s: create it, or correct the user name, which is NAMESPACE/NAME of a Presence", namespace, presence)}
	}
	if found.Foreign {
		return &refusal{cause: refusals.Presence, reasonCode: mqtt.BadUserNameOrPassword, detail: fmt.Sprintf(
			"Presence %s/%s belongs to %s: connect to its servers", namespace, presence, describeInstallation(found))}
	}
	network, region := userProperty(c.UserProperties, wire.PropNetwork), userProperty(c.UserProperties, wire.PropRegion)
	if !wire.ValidNetworkOrRegion(network) || !wire.ValidNetworkOrRegion(region) {
		return invalidLocationRefusal
	}
	p.presenceRules = p.server.presenceRulesCache.Of(found.At(network, region))
	if c.Will != nil && c.ClientID != "" {
		return p.validateWill(c)
	}
	return nil
}

// validateWill checks a client's MQTT will message. The server publishes a will only on the client's own
// presence topic, without retaining it or its properties. A will for any other topic is ignored.
func (p *clientPeer) validateWill(c mqtt.Connect) *refusal {
	e := &p.optionalState.pendingConnect
	topic := wire.PresenceTopic(e.key.Namespace, e.key.Presence, e.key.Client)
	unescapedTopic := wire.TopicPresence + e.key.Namespace + "/" + e.key.Presence + "/" + e.key.Client
	switch {
	case c.Will.Topic != topic && c.Will.Topic != unescapedTopic:
		e.hasUnsupportedWillTopic = true
		return nil
	case len(c.Will.Payload) > wire.MaxWillBytes:
		return &refusal{cause: refusals.Will, reasonCode: mqtt.ImplementationSpecificError, detail: fmt.Sprintf("the will has %d bytes, and %d are allowed: shorten it", len(c.Will.Payload), wire.MaxWillBytes)}
	}
	e.willPayload = append([]byte{}, c.Will.Payload...) // copy the payload, because the read buffer is reused; the copy is non-nil even if empty, because nil means no will
	p.grantWillDelay(c)
	return nil
}

// describeInstallation names, for an error message, the other Rollcall installation that serves a Presence.
func describeInstallation(p presences.Presence) string {
	if p.Installation == "" {
		return "the cluster's default installation of Rollcall"
	}
	return "the installation of Rollcall in namespace " + p.Installation
}

// authenticateOrRefundRateLimit authenticates a client. If the client is refused for its credential or its
// rights, the token that it took from the connect rate limiter is given back.
func (p *clientPeer) authenticateOrRefundRateLimit(c mqtt.Connect) *refusal {
	r := p.authenticate(c)
	if r != nil && r.cause != refusals.Starting {
		p.server.connectLimiter.Refund(p.isProbeOrSubscribeOnly)
	}
	return r
}

// authenticate checks the client's credential and its right to connect.
func (p *clientPeer) authenticate(c mqtt.Connect) *refusal {
	ctx := p.server.serverContext()
	if !p.server.isAuthNonBlocking {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, authenticationTimeout)
		defer cancel()
	}
	e := &p.optionalState.pendingConnect
	principal, err := p.server.cfg.Authenticator.Authenticate(ctx, auth.Credentials{
		Namespace: e.key.Namespace, Presence: e.key.Presence, ClientID: c.ClientID, Kind: p.presenceRules.Kind,
		Password: c.Password, Remote: p.link.Remote, Certificate: certificate.VerifiedClientCert(p.server.cfg.TLS, p.link.TLS()),
	})
	switch {
	case errors.Is(err, auth.ErrCredentials):
		detail := "bad credentials: the password is not a valid token, it may have expired or be for another audience"
		if len(c.Password) == 0 {
			detail = "bad credentials: there are none, send a token as the password"
		}
		return &refusal{cause: refusals.Credentials, reasonCode: mqtt.BadUserNameOrPassword, detail: detail}
	case err != nil:
		if log := p.server.refusalLog.Warner(refusals.Starting, ""); log != nil {
			log.Warn("Clients can't be authenticated now", "error", err)
		}
		return &refusal{cause: refusals.Starting, reasonCode: mqtt.ServerUnavailable, detail: "the server can't check credentials now: try again in a second", retryAfter: time.Second}
	}
	e.principal = principal
	if p.presenceRules.Kind == presences.Servers && !p.isProbeOrSubscribeOnly {
		return &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: fmt.Sprintf(
			"the members of Presence %s are servers, which don't connect: use a Presence of clients", p.presenceName())}
	}
	if isViewer, r := p.tryAdmitAsSubscribeOnly(c); isViewer || r != nil {
		return r
	}
	needed := auth.Connect
	if p.isProbeOrSubscribeOnly {
		needed |= auth.Report
	}
	if !principal.Rights.Has(needed) {
		return &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: fmt.Sprintf(
			"this credential may not connect to %s with the client ID %q: use the ID that it proves, or have the permission granted", p.presenceName(), c.ClientID)}
	}
	if p.presenceRules.MaxSkew > 0 && c.Version != mqtt.V5 && p.presenceRules.Kind == presences.Clients {
		return &refusal{cause: refusals.Signature, reasonCode: mqtt.NotAuthorized, detail: "this Presence counts signed heartbeats only, and gives the key in MQTT 5: use version 5"}
	}
	return nil
}

// finishConnect admits or refuses a client, and answers CONNECT. r is the refusal if authentication has
// failed, and otherwise nil.
func (p *clientPeer) finishConnect(c mqtt.Connect, m transport.ReadInfo, r *refusal) {
	switch requested := time.Duration(c.KeepAlive) * time.Second; {
	case r != nil || p.isProbeOrSubscribeOnly:
	case p.isSubscribeOnly:
		r = p.server.checkSubscriberAdmission(p, requested)
	default:
		r = p.server.checkNotDraining(p, requested)
		if r == nil {
			r = p.server.checkCapacity(p)
		}
	}
	if r == nil {
		r = p.startSession(c, m)
	}
	if r != nil {
		p.refuse(*r)
	}
	p.flushConnack()
	if p.server.isDisconnectingAll.Load() {
		p.sendAndClose(nil) // the server is shutting down, and this session started too late for disconnectAll to close it
	}
}

// checkNotDraining refuses a client if the server is shutting down or is being drained. As an exception, a
// draining server admits a redirected client that has come back because no other server accepted it.
func (s *Server) checkNotDraining(p *clientPeer, requested time.Duration) *refusal {
	if r := s.checkNotShuttingDown(); r != nil {
		return r
	}
	t, ok := s.drain.RedirectTarget()
	if !ok {
		return nil
	}
	if s.drain.Stranded(time.Now(), p.optionalState.pendingConnect.key, p.presenceRules.Lease(p.presenceRules.Interval(requested, false))) {
		s.metrics.readmittedDuringDrain.Inc()
		p.logDebug("Client is accepted during a drain, because no other server has accepted it")
		return nil
	}
	r := &refusal{cause: refusals.Draining, reasonCode: mqtt.UseAnotherServer, detail: "this server is being drained: use another one", serverHints: s.serverDirectory.mqttServerHints()}
	if t.Address != "" {
		r.redirectAddress, r.serverHints = t.Address, moveAddressToFront(t.Address, r.serverHints)
	} else if len(r.serverHints) > 0 {
		r.redirectAddress = r.serverHints[0].Address
	}
	return r
}

// checkCapacity refuses a client if the server has no room for it.
func (s *Server) checkCapacity(p *clientPeer) *refusal {
	key := p.optionalState.pendingConnect.key
	// These limits apply only to ordinary clients that have no session yet. Node agents are exempt, because
	// there are few of them and the controller depends on them.
	if p.presenceRules.Kind == presences.Clients && !s.sessions.Has(s.sessionClassOf(key), key.Client) {
		if wait := s.drain.RetryAfter(rand.Float64()); wait > 0 {
			return &refusal{cause: refusals.Shedding, reasonCode: mqtt.QuotaExceeded, detail: "all servers are overloaded: wait, and try again", retryAfter: wait}
		}
		if limit := s.cfg.SessionsPerPresence; limit > 0 && s.sessionClassOf(key).Live() >= limit {
			return &refusal{
				cause: refusals.PresenceFull, reasonCode: mqtt.QuotaExceeded, detail: "the Presence has reached its limit of sessions on this server: try another one",
				retryAfter: 5 * time.Second, serverHints: s.serverDirectory.mqttServerHints(),
			}
		}
	}
	if s.sessionRecorder.IsQueueFull() {
		return &refusal{cause: refusals.Busy, reasonCode: mqtt.ServerBusy, detail: "the server is behind with writing to etcd: try another one", retryAfter: time.Second, serverHints: s.serverDirectory.mqttServerHints()}
	}
	if p.presenceRules.KeepsLeaseOnDisconnect {
		return s.checkWakeUp(key)
	}
	return s.checkSessionLimit(s.sessions.Live())
}

// checkWakeUp refuses a client that may sleep, if the server can't record it now. When etcd is back, the client
// would be asleep, and couldn't prove that it was here. That holds for this server's own sleepers too, because
// they may have been at another server since. They need no more room, though.
func (s *Server) checkWakeUp(key record.SessionKey) *refusal {
	if !s.sessionRecorder.CanWrite(time.Now()) {
		return &refusal{cause: refusals.Store, reasonCode: mqtt.ServerUnavailable, detail: "the server can't write to etcd now: try another one", retryAfter: 5 * time.Second, serverHints: s.serverDirectory.mqttServerHints()}
	}
	if s.sessions.Has(s.sessionClassOf(key), key.Client) {
		return nil
	}
	return s.checkSessionLimit(s.sessions.Live())
}

func (s *Server) checkSessionLimit(sessions int) *refusal {
	if sessions < s.cfg.Capacity+s.cfg.Capacity/4 {
		return nil
	}
	return &refusal{cause: refusals.Full, reasonCode: mqtt.QuotaExceeded, detail: "the server is full: try another one", retryAfter: 5 * time.Second, serverHints: s.serverDirectory.mqttServerHints()}
}

// startSession starts the client's session, or moves its existing session to this connection, and appends
// CONNACK to the output buffer.
func (p *clientPeer) startSession(c mqtt.Connect, m transport.ReadInfo) *refusal {
	s, e := p.server, p.optionalState.pendingConnect
	requested, tick, now := time.Duration(c.KeepAlive)*time.Second, s.clock.Stamp().Tick, time.Now()
	interval, lease, tcpKeepAlive := p.negotiateLease(requested, tick)
	class := s.sessions.Class(e.key.Namespace, e.key.Presence, p.isProbeOrSubscribeOnly)
	if p.isSubscribeOnly {
		p.isProbeOrSubscribeOnly, class = true, s.sessions.Viewers(e.key.Namespace, e.key.Presence)
	}
	p.rights = e.principal.Rights
	p.writeMu.Lock()
	p.sendAfterConnack = func() {}
	p.writeMu.Unlock()
	willDelaySeconds := uint32(p.presenceRules.WillDelay / time.Second)
	byDatagram := p.canUseDatagrams(c)
	attached, err := s.sessions.Attach(session.Arrival[clientPeer]{
		Class: class, Client: e.key.Client, Principal: e.principal.Name, Lease: lease, Rights: uint8(p.rights),
		Link: p, Now: tick, WallClock: now.UnixMilli(), Datagrams: byDatagram, Excusable: p.isExcusable(), MaySleep: p.presenceRules.KeepsLeaseOnDisconnect,
	})
	if err != nil {
		p.flushConnack() // nothing can be waiting for CONNACK, because no other goroutine has seen this peer yet
		return clientIDInUseRefusal
	}
	p.connectMayBeStale = attached.New && !m.Trusted
	p.session, p.connectSequence = attached.Session, attached.Arrival
	p.releaseOptionalState()
	if n := c.ReceiveMaximum; n > 0 && n < maxInFlightMessages {
		p.ensureOptionalState().clientReceiveMaximum = n
	}
	if tcpKeepAlive != nil {
		p.ensureOptionalState().tcpKeepAlive = tcpKeepAlive
		s.startTCPKeepAlive(tcpKeepAlive)
	}
	if attached.Before != nil {
		s.trackLocalTakeover(attached.Before, p)
		attached.Before.sendDisconnect(mqtt.ServerDisconnect{Reason: mqtt.SessionTakenOver})
	}
	if !p.isProbeOrSubscribeOnly {
		s.sessionRecorder.RecordOnline(recorder.ConnectEvent{
			Key: e.key, ArrivalNumber: attached.Arrival, ProvenRevision: m.Proof(), GapCount: m.Stamp.Gaps, LeaveReason: leaveReasonFromProperties(c.UserProperties), IsAgent: p.rights.Has(auth.Report),
			Session: record.Session{Principal: e.principal.Name, Since: attached.Began, HeartbeatIntervalMillis: interval.Milliseconds(), Will: e.willPayload, WillDelaySeconds: willDelaySeconds},
		})
		s.recentMoves.recordArrival(tick, attached.Arrival, moveCountFromProperties(c.UserProperties))
		s.recordOfflineIfEnded(e.key, attached, now)
	}
	p.logDebug("Client connected", "presence", class, "probe", p.isProbeOrSubscribeOnly, "viewer", p.isSubscribeOnly, "resumed", !attached.New)
	if e.hasUnsupportedWillTopic {
		p.logDroppedMessage(c.Will.Topic, refusal{cause: refusals.Will, detail: "a will is published on its client's own topic only, which is " +
			wire.PresenceTopic(e.key.Namespace, e.key.Presence, e.key.Client)})
	}
	connack := mqtt.Connack{
		Version: p.mqttVersion, Reason: mqtt.Success,
		KeepAlive: uint16(interval / time.Second), HasKeepAlive: interval != requested,
		SessionExpirySeconds: willDelaySeconds, HasSessionExpiry: c.SessionExpirySeconds > 0, // only the will outlasts a connection
		MaximumPacketSize: uint32(p.announcedPacketLimit()), ReceiveMaximum: maxUnackedClientPublishes,
	}
	if p.mqttVersion == mqtt.V5 { // versions before MQTT 5 have no user properties
		connack.UserProperties = append([]mqtt.UserProperty{
			{Name: wire.PropServer, Value: s.namespacedName}, {Name: wire.PropIncarnation, Value: s.cfg.Incarnation},
		}, refusal{serverHints: p.reachableServers(s.serverDirectory.mqttServerHints())}.userProperties()...)
	}
	if c.ClientID == "" {
		connack.AssignedClientID = e.key.Client
	}
	if p.isSubscribeOnly && isOwnClientID(c.ClientID) {
		connack.ReasonString = p.explainWatchOnly(c.ClientID, e.principal.Name)
	}
	if p.presenceRules.MaxSkew > 0 && p.presenceRules.Kind == presences.Clients && !p.isProbeOrSubscribeOnly {
		var secret string
		p.ensureOptionalState().signatureVerifier, secret = newSignatureVerifier()
		connack.UserProperties = append(connack.UserProperties, mqtt.UserProperty{Name: wire.PropHeartbeatKey, Value: secret})
	}
	if byDatagram {
		connack.UserProperties = append(connack.UserProperties, s.udpHandler.sessionKeyUserProperty(attached.Place, attached.Arrival, tick))
	}
	*p.outBuffer = connack.Append(*p.outBuffer, p.maxOutgoingPacketBytes)
	return nil
}

// recordOfflineIfEnded records a client as offline if its new session has already ended. This covers the race
// in which a session ends before the server has recorded it as online.
func (s *Server) recordOfflineIfEnded(key record.SessionKey, a session.Attached[clientPeer], now time.Time) {
	if !s.sessions.Holds(a.Session, a.Arrival) {
		s.sessionRecorder.RecordOffline(key, a.Arrival, now, now)
	}
}

// clientIDInUseRefusal refuses a client whose client ID is already in use by a different principal.
var clientIDInUseRefusal = &refusal{
	cause: refusals.Principal, reasonCode: mqtt.NotAuthorized, detail: "another credential is connected with this client ID: give each client its own ID",
}

func userProperty(users []mqtt.UserProperty, name string) string {
	for _, u := range users {
		if u.Name == name {
			return u.Value
		}
	}
	return ""
}

// leaveReasonFromProperties returns the reason why the client left its previous server, as given in the user
// properties of CONNECT, or an empty string.
func leaveReasonFromProperties(users []mqtt.UserProperty) string {
	_, reason, _ := strings.Cut(userProperty(users, wire.PropPreviousServer), " ")
	return reason
}

// moveAddressToFront returns a copy of the server list that begins with the given address. The address is
// added if the list lacks it.
func moveAddressToFront(address string, l []wire.ServerHint) []wire.ServerHint {
	out := []wire.ServerHint{{Address: address}}
	for _, h := range l {
		if h.Address == address {
			out[0].Load = h.Load
		} else {
			out = append(out, h)
		}
	}
	return out[:min(len(out), maxServerHints)]
}

func formatMillis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }
