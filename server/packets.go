package server

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// heartbeatPayload is the payload of a heartbeat by MQTT: a JSON object, or nothing. Unknown fields are
// ignored.
type heartbeatPayload struct {
	// Interval is the time between the client's next heartbeats; 0: unchanged.
	Interval wire.Milliseconds `json:"interval"`
	// Attributes replace the session's attributes; nil: unchanged.
	Attributes wire.Attributes `json:"attributes"`
	// Network and Region are the client's location. If only one is given, the other becomes unknown. If
	// neither is given, both are unchanged.
	Network *string `json:"network"`
	Region  *string `json:"region"`
	// Outcomes count the idle periods since the last report that the client's connections did or didn't
	// survive.
	Outcomes []wire.IdleOutcomes `json:"outcomes"`
}

// handlePacket handles a packet from a client with a session.
func (p *clientPeer) handlePacket(frame []byte, m transport.ReadInfo) {
	var err error
	switch t := mqtt.TypeOf(frame[0]); t {
	case mqtt.PINGREQ:
		p.countHeartbeat(m, true)
		*p.outBuffer = append(*p.outBuffer, mqtt.PingResp...)
	case mqtt.PUBLISH:
		err = p.handlePublish(frame, m)
	case mqtt.SUBSCRIBE:
		err = p.handleSubscribe(frame, m)
	case mqtt.UNSUBSCRIBE:
		err = p.handleUnsubscribe(frame, m)
	case mqtt.PUBACK:
		err = p.handlePuback(frame, m)
	case mqtt.PUBREL: // the last step of QoS 2; the message itself was handled when its PUBLISH arrived
		var id uint16
		if id, err = mqtt.ParseAck(frame, p.version); err == nil {
			p.countHeartbeat(m, false)
			*p.outBuffer = mqtt.AppendPubcomp(*p.outBuffer, id)
		}
	case mqtt.DISCONNECT:
		var d mqtt.Disconnect
		if d, err = mqtt.ParseDisconnect(frame, p.version); err == nil {
			p.handleDisconnect(m, d.Reason)
		}
	case mqtt.CONNECT:
		err = &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: "a second CONNECT"} // [MQTT-3.1.0-2]
	default: // the remaining packet types are responses to packets that this server never sends
		err = &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: t.String() + " from a client, unasked"}
	}
	if err != nil {
		p.refuseInvalidPacket(nil, err)
	}
}

// handleDisconnect ends the session of a client that disconnects on purpose. Its will is published
// unless the reason is success [MQTT-3.14.4-3].
func (p *clientPeer) handleDisconnect(m transport.ReadInfo, reasonCode mqtt.ReasonCode) {
	p.flush()
	if v, ok := p.server.sessions.Leave(p.session, p); ok && !p.isProbeOrViewer {
		p.server.recordUpdates(p.server.updateThrottle.takeForClient(p.sessionKey()))
		if reasonCode == mqtt.Success {
			p.server.recorder.RecordLeave(p.sessionKey(), v.Arrival, m.Read)
		} else {
			p.server.recorder.RecordOffline(p.sessionKey(), v.Arrival, m.Read, m.Read)
		}
		if p.presenceRules.Kind == presences.Clients {
			p.server.endedSessions.Add(1)
		}
		p.logDebug("Client left", "code", reasonCode.String())
	}
	p.sendAndClose(nil)
}

// handlePublish dispatches a PUBLISH by its topic. Every PUBLISH counts as a heartbeat, whatever its topic.
func (p *clientPeer) handlePublish(frame []byte, m transport.ReadInfo) error {
	pub, err := mqtt.ParsePublish(frame, p.version)
	if err != nil {
		return err
	}
	p.countHeartbeat(m, false)
	if pub.HasTopicAlias {
		if err := p.resolveTopicAlias(&pub); err != nil {
			return err
		}
	}
	switch {
	case p.isViewer && isRollcallTopic(pub.Topic):
		p.answerPublish(pub, notMemberRefusal)
	case pub.Topic == wire.TopicHeartbeat:
		r := p.checkSignature(&pub, m)
		if r == nil {
			r = p.applyHeartbeatPayload(pub.Payload, m)
		}
		p.answerPublish(pub, r)
	case pub.Topic == wire.TopicKeepAlive:
		r := p.checkSignature(&pub, m)
		if r == nil {
			r = p.applyKeepAlivePayload(pub.Payload, m)
		}
		p.answerPublish(pub, r)
	case pub.Topic == wire.TopicReport && pub.QoS == 2:
		p.answerPublish(pub, &refusal{cause: refusals.QoS, reasonCode: mqtt.ImplementationSpecific, detail: "reports are taken with QoS 1"})
	case pub.Topic == wire.TopicReport:
		p.handleReport(pub)
	default:
		p.answerPublish(pub, unknownTopicRefusal)
	}
	return nil
}

// answerPublish acknowledges a PUBLISH. If r isn't nil, the message is refused. Then the server disconnects
// the client only if the client must learn of the refusal, and no acknowledgement can carry it.
func (p *clientPeer) answerPublish(pub mqtt.Publish, r *refusal) {
	code, text := mqtt.Success, ""
	if r != nil {
		if r.mustReachClient() && (p.version != mqtt.V5 || pub.QoS == 0) {
			p.refuse(*r)
			return
		}
		p.noteDroppedMessage(pub.Topic, *r)
		code, text = r.reasonCode, r.detail
	}
	if pub.QoS > 0 {
		p.appendPuback(pub, code, text)
	}
}

// mustReachClient reports whether the client must be informed of this refusal, even by a disconnect. That is
// the case if its heartbeats are rejected (bad signature or clock), or if an agent must resend a report.
func (r *refusal) mustReachClient() bool {
	switch r.cause {
	case refusals.Signature, refusals.Skew, refusals.Replay, refusals.Busy:
		return !r.keepsConnection
	}
	return false
}

// appendPuback appends a PUBACK, or a PUBREC for QoS 2. For a heartbeat, the packet includes the server's
// queue delay and number of sessions.
func (p *clientPeer) appendPuback(pub mqtt.Publish, reason mqtt.ReasonCode, text string) {
	a := mqtt.Puback{PacketID: pub.PacketID, Reason: reason}
	if !p.omitProblemInfo {
		a.ReasonString = text
		if pub.Topic == wire.TopicHeartbeat {
			a.UserProperties = []mqtt.UserProperty{
				{Name: wire.PropQueueDelay, Value: strconv.FormatInt(p.server.queueDelay().Microseconds(), 10)},
				{Name: wire.PropSessions, Value: strconv.Itoa(p.server.sessions.Live())},
			}
		}
	}
	if pub.QoS == 2 {
		*p.outBuffer = a.AppendPubrec(*p.outBuffer, p.version, p.maxOutgoingBytes)
		return
	}
	*p.outBuffer = a.Append(*p.outBuffer, p.version, p.maxOutgoingBytes)
}

// checkSignature checks the signature of a heartbeat, if the Presence requires one. Such a heartbeat renews
// the lease only if its signature is valid.
func (p *clientPeer) checkSignature(pub *mqtt.Publish, m transport.ReadInfo) *refusal {
	if p.extras == nil || p.extras.verifier == nil {
		return nil
	}
	r := p.extras.verifier.verify(pub, time.Now(), p.presenceRules.MaxSkew)
	if r == nil {
		p.renewLease(m)
	}
	return r
}

// applyHeartbeatPayload applies the payload of a heartbeat. If any part of it is invalid, nothing changes.
func (p *clientPeer) applyHeartbeatPayload(payload []byte, m transport.ReadInfo) *refusal {
	if len(payload) == 0 {
		return nil
	}
	var b heartbeatPayload
	if err := wire.DecodeHeartbeat(payload, &b); err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: err.Error()}
	}
	if err := wire.CheckAttributes(b.Attributes); err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.QuotaExceeded, detail: err.Error()}
	}
	rules, interval := p.currentRules(), time.Duration(0) // 0 leaves the interval unchanged
	if b.Network != nil || b.Region != nil {
		var network, region string
		if b.Network != nil {
			network = *b.Network
		}
		if b.Region != nil {
			region = *b.Region
		}
		if !wire.ValidLocation(network) || !wire.ValidLocation(region) {
			return invalidLocationRefusal
		}
		rules = p.server.internedRules.Of(p.presenceRules.At(network, region))
	}
	// The client's interval may be too long for its new network or region. Then the server refuses this
	// heartbeat's data. Only clients of version 5 can learn that from the PUBACK.
	if b.Interval != 0 || rules != p.currentRules() && p.version == mqtt.V5 {
		requested := cmp.Or(time.Duration(b.Interval)*time.Millisecond, p.server.sessions.Interval(p.session))
		var r *refusal
		if interval, r = p.checkInterval(rules, requested); r != nil {
			return r
		}
	}
	if len(b.Outcomes) > 0 {
		if r := p.applyOutcomeReport(rules, b.Outcomes, m.Stamp.Tick); r != nil {
			return r
		}
	}
	if rules != p.currentRules() {
		p.ensureExtras().relocatedRules = rules
	}
	p.updateSession(b.Attributes, interval, m)
	return nil
}

var invalidLocationRefusal = &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "a network and a region are at most 32 of A-Z a-z 0-9 . _ -"}

// currentRules returns the Presence's rules for the client's current network and region.
func (p *clientPeer) currentRules() *presences.Presence {
	if p.extras != nil && p.extras.relocatedRules != nil {
		return p.extras.relocatedRules
	}
	return p.presenceRules
}

// applyOutcomeReport validates a client's report about its idle periods, and passes it to the
// intervalAdvisor.
func (p *clientPeer) applyOutcomeReport(rules *presences.Presence, all []wire.IdleOutcomes, now session.Tick) *refusal {
	if err := wire.CheckIdleOutcomes(all); err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.QuotaExceeded, detail: err.Error()}
	}
	x := p.ensureExtras()
	if x.outcomesReportedAt != 0 && now-x.outcomesReportedAt < session.Ticks(minOutcomeReportInterval) {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.QuotaExceeded, detail: fmt.Sprintf("outcomes may be reported every %v", minOutcomeReportInterval)}
	}
	x.outcomesReportedAt = now
	if p.presenceRules.Kind == presences.Clients && !p.isProbeOrViewer {
		class, client := p.session.Key()
		p.server.intervalAdvisor.addReport(networkKey{class.Name(), rules.Network}, client, all)
	}
	return nil
}

// applyKeepAlivePayload handles the payload of wire.TopicKeepAlive.
func (p *clientPeer) applyKeepAlivePayload(payload []byte, m transport.ReadInfo) *refusal {
	seconds, err := strconv.ParseUint(string(payload), 10, 16)
	if err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "a keep-alive is a number of seconds"}
	}
	interval, r := p.checkInterval(p.currentRules(), time.Duration(seconds)*time.Second)
	if r == nil {
		p.updateSession(nil, interval, m)
	}
	return r
}

// checkInterval returns the interval that applies if a client asks for one. It refuses an interval
// that is too long, because the client would count as offline.
func (p *clientPeer) checkInterval(rules *presences.Presence, requested time.Duration) (time.Duration, *refusal) {
	interval := rules.Interval(requested, p.isProbeOrViewer)
	if requested <= 0 || requested > interval {
		return 0, &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: fmt.Sprintf("the longest interval here is %v", rules.Interval(0, p.isProbeOrViewer))}
	}
	return interval, nil
}

// updateSession records new attributes, unless they are nil, and a new interval, unless it is 0. The interval
// applies at once.
func (p *clientPeer) updateSession(attributes map[string]string, interval time.Duration, m transport.ReadInfo) {
	before := p.server.sessions.Interval(p.session)
	renewed := interval != 0 && p.server.sessions.Renew(p.session, p.presenceRules.Lease(interval))
	if p.isProbeOrViewer {
		return
	}
	if renewed && interval > before {
		// Other servers must know the interval at once: if this server fails, they wait that
		// long for the client.
		p.server.recorder.RecordInterval(p.sessionKey(), p.arrivalNumber, interval)
		renewed = false
	}
	p.server.recordUpdateThrottled(p.sessionKey(), sessionUpdate{p.session.Principal(), attributes, renewed}, m.Stamp.Tick)
}
