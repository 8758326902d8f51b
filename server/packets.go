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
	// Interval is the new heartbeat interval that the client requests. Zero keeps the current interval.
	Interval wire.Milliseconds `json:"interval"`
	// Attributes replaces the session's attributes, unless it is nil.
	Attributes wire.Attributes `json:"attributes"`
	// Network and Region are the client's location. If only one is given, the other becomes unknown. If
	// neither is given, both are unchanged.
	Network *string `json:"network"`
	Region  *string `json:"region"`
	// IdleOutcomes counts how often the client's connections survived or broke during idle periods, since the
	// client's last report.
	IdleOutcomes []wire.IdleSurvivalCounts `json:"outcomes"`
}

// handlePacket handles a packet from a client with a session.
func (p *clientPeer) handlePacket(frame []byte, m transport.ReadInfo) {
	var err error
	switch t := mqtt.PacketTypeOf(frame[0]); t {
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
		if id, err = mqtt.ParseAck(frame, p.mqttVersion); err == nil {
			p.countHeartbeat(m, false)
			*p.outBuffer = mqtt.AppendPubcomp(*p.outBuffer, id)
		}
	case mqtt.DISCONNECT:
		var d mqtt.Disconnect
		if d, err = mqtt.ParseDisconnect(frame, p.mqttVersion); err == nil {
			p.handleDisconnect(m, d)
		}
	case mqtt.CONNECT:
		err = &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: "a second CONNECT"} // MQTT forbids a second CONNECT [MQTT-3.1.0-2]
	default: // the remaining packet types are responses to packets that this server never sends
		err = &mqtt.PacketError{Reason: mqtt.ProtocolError, Detail: t.String() + " from a client, unasked"}
	}
	if err != nil {
		p.refuseInvalidPacket(nil, err)
	}
}

// handlePublish dispatches a PUBLISH by its topic. Every PUBLISH counts as a heartbeat, whatever its topic.
func (p *clientPeer) handlePublish(frame []byte, m transport.ReadInfo) error {
	pub, err := mqtt.ParsePublish(frame, p.mqttVersion)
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
	case p.isSubscribeOnly && isRollcallTopic(pub.Topic):
		p.acknowledgePublish(pub, subscribeOnlyRefusal)
	case pub.Topic == wire.TopicHeartbeat:
		r := p.checkSignature(&pub, m)
		if r == nil {
			r = p.applyHeartbeatPayload(pub.Payload, m)
		}
		p.acknowledgePublish(pub, r)
	case pub.Topic == wire.TopicKeepAlive:
		r := p.checkSignature(&pub, m)
		if r == nil {
			r = p.applyKeepAlivePayload(pub.Payload, m)
		}
		p.acknowledgePublish(pub, r)
	case pub.Topic == wire.TopicReport && pub.QoS == 2:
		p.acknowledgePublish(pub, &refusal{cause: refusals.QoS, reasonCode: mqtt.ImplementationSpecificError, detail: "reports are taken with QoS 1"})
	case pub.Topic == wire.TopicReport:
		p.handleAgentReport(pub)
	default:
		p.acknowledgePublish(pub, unknownTopicRefusal)
	}
	return nil
}

// acknowledgePublish acknowledges a PUBLISH, with the error from r if the message is refused. If the client
// must learn of the refusal but can't get it in an acknowledgement (with QoS 0, or before MQTT 5), the client
// is disconnected instead.
func (p *clientPeer) acknowledgePublish(pub mqtt.Publish, r *refusal) {
	code, text := mqtt.Success, ""
	if r != nil {
		if r.mustNotifyClient() && (p.mqttVersion != mqtt.V5 || pub.QoS == 0) {
			p.refuse(*r)
			return
		}
		if r.mustNotLookAccepted && p.mqttVersion != mqtt.V5 && pub.QoS > 0 {
			if log := p.refusalWarningLogger(*r); log != nil {
				log.Warn("Client was disconnected, because its MQTT version can't tell it that its message was refused")
			}
			p.refuse(*r)
			return
		}
		p.logDroppedMessage(pub.Topic, *r)
		code, text = r.reasonCode, r.detail
	}
	if pub.QoS > 0 {
		p.appendPuback(pub, code, text)
	}
}

// mustNotifyClient reports whether the client must learn of this refusal, even if that takes a disconnect.
// This is true for heartbeats with a bad signature or timestamp, and for agent reports that must be sent
// again.
func (r *refusal) mustNotifyClient() bool {
	switch r.cause {
	case refusals.Signature, refusals.Skew, refusals.Replay, refusals.Busy:
		return !r.keepConnectionOpen
	}
	return false
}

// appendPuback appends a PUBACK, or a PUBREC for QoS 2. For a heartbeat, the packet includes the server's
// queue delay and number of sessions.
func (p *clientPeer) appendPuback(pub mqtt.Publish, reason mqtt.ReasonCode, text string) {
	a := mqtt.Puback{PacketID: pub.PacketID, Reason: reason}
	if !p.omitReasonStrings {
		a.ReasonString = text
		if pub.Topic == wire.TopicHeartbeat {
			a.UserProperties = []mqtt.UserProperty{
				{Name: wire.PropQueueDelay, Value: strconv.FormatInt(p.server.queueDelay().Microseconds(), 10)},
				{Name: wire.PropSessionCount, Value: strconv.Itoa(p.server.sessions.Live())},
			}
			if p.isProbeOrSubscribeOnly && !p.server.hasHadClients.Load() {
				a.UserProperties = append(a.UserProperties, mqtt.UserProperty{Name: wire.PropUnused, Value: "1"})
			}
		}
	}
	if pub.QoS == 2 {
		*p.outBuffer = a.AppendPubrec(*p.outBuffer, p.mqttVersion, p.maxOutgoingPacketBytes)
		return
	}
	*p.outBuffer = a.Append(*p.outBuffer, p.mqttVersion, p.maxOutgoingPacketBytes)
}

// checkSignature verifies the signature of a heartbeat if the Presence requires signed heartbeats, and renews
// the session's lease if the signature is valid.
func (p *clientPeer) checkSignature(pub *mqtt.Publish, m transport.ReadInfo) *refusal {
	if p.optionalState == nil || p.optionalState.signatureVerifier == nil {
		return nil
	}
	r := p.optionalState.signatureVerifier.verify(pub, time.Now(), p.presenceRules.MaxSkew)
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
	rules, interval := p.currentPresenceRules(), time.Duration(0) // 0 leaves the interval unchanged
	if b.Network != nil || b.Region != nil {
		var network, region string
		if b.Network != nil {
			network = *b.Network
		}
		if b.Region != nil {
			region = *b.Region
		}
		if !wire.ValidNetworkOrRegion(network) || !wire.ValidNetworkOrRegion(region) {
			return invalidLocationRefusal
		}
		rules = p.server.presenceRulesCache.Of(p.presenceRules.At(network, region))
	}
	// Check the interval if the client requests a new one, or if it has moved to a network or region that may
	// have a lower limit. A move is checked only for MQTT 5, because older clients can't learn of a refusal
	// from the PUBACK.
	if b.Interval != 0 || rules != p.currentPresenceRules() && p.mqttVersion == mqtt.V5 {
		requested := cmp.Or(time.Duration(b.Interval)*time.Millisecond, p.server.sessions.Interval(p.session))
		var r *refusal
		interval, r = p.checkHeartbeatInterval(rules, requested)
		if r != nil {
			return r
		}
	}
	if len(b.IdleOutcomes) > 0 {
		if r := p.applyIdleOutcomeReport(rules, b.IdleOutcomes, m.Stamp.Tick); r != nil {
			return r
		}
	}
	if rules != p.currentPresenceRules() {
		p.ensureOptionalState().rulesForNewLocation = rules
	}
	p.updateSession(b.Attributes, interval, m)
	return nil
}

var invalidLocationRefusal = &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "a network and a region are at most 32 of A-Z a-z 0-9 . _ -"}

// currentPresenceRules returns the Presence's rules for the client's current network and region.
func (p *clientPeer) currentPresenceRules() *presences.Presence {
	if p.optionalState != nil && p.optionalState.rulesForNewLocation != nil {
		return p.optionalState.rulesForNewLocation
	}
	return p.presenceRules
}

// applyIdleOutcomeReport validates a client's report about its idle periods, and passes it to the
// intervalAdvisor.
func (p *clientPeer) applyIdleOutcomeReport(rules *presences.Presence, all []wire.IdleSurvivalCounts, now session.Tick) *refusal {
	if err := wire.CheckIdleSurvivalCounts(all); err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.QuotaExceeded, detail: err.Error()}
	}
	x := p.ensureOptionalState()
	if x.lastIdleReportAt != 0 && now-x.lastIdleReportAt < session.Ticks(minIdleReportInterval) {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.QuotaExceeded, detail: fmt.Sprintf("outcomes may be reported every %v", minIdleReportInterval)}
	}
	x.lastIdleReportAt = now
	if p.presenceRules.Kind == presences.Clients && !p.isProbeOrSubscribeOnly {
		class, client := p.session.Key()
		p.server.intervalAdvisor.addIdleOutcomes(networkKey{class.Name(), rules.Network}, client, all)
	}
	return nil
}

// applyKeepAlivePayload changes the client's heartbeat interval to the number of seconds in a message to
// wire.TopicKeepAlive.
func (p *clientPeer) applyKeepAlivePayload(payload []byte, m transport.ReadInfo) *refusal {
	seconds, err := strconv.ParseUint(string(payload), 10, 16)
	if err != nil {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "a keep-alive is a number of seconds"}
	}
	interval, r := p.checkHeartbeatInterval(p.currentPresenceRules(), time.Duration(seconds)*time.Second)
	if r == nil {
		p.updateSession(nil, interval, m)
	}
	return r
}

// checkHeartbeatInterval returns the heartbeat interval to use for a client's request. It refuses a request
// above the maximum, because the client would be marked offline between two heartbeats.
func (p *clientPeer) checkHeartbeatInterval(rules *presences.Presence, requested time.Duration) (time.Duration, *refusal) {
	interval := rules.Interval(requested, p.isProbeOrSubscribeOnly)
	if requested <= 0 || requested > interval {
		return 0, &refusal{
			cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid,
			detail:              fmt.Sprintf("the interval must be above 0, and at most %v", rules.Interval(0, p.isProbeOrSubscribeOnly)),
			mustNotLookAccepted: rules.KeepsLeaseOnDisconnect, // the client would sleep for longer than its lease
		}
	}
	return interval, nil
}

// updateSession changes a session's attributes and heartbeat interval. Nil attributes and a zero interval
// mean no change. A new interval takes effect immediately.
func (p *clientPeer) updateSession(attributes map[string]string, interval time.Duration, m transport.ReadInfo) {
	before := p.server.sessions.Interval(p.session)
	renewed := interval != 0 && p.server.sessions.Renew(p.session, p.presenceRules.Lease(interval))
	if p.isProbeOrSubscribeOnly {
		return
	}
	if renewed && interval > before {
		// Write a longer interval to the store without throttling. If this server fails, the stored interval
		// determines how long the other servers wait for the client to reconnect.
		p.server.sessionRecorder.RecordInterval(p.sessionKey(), p.connectSequence, interval)
		renewed = false
	}
	p.server.recordUpdateThrottled(p.sessionKey(), sessionUpdate{p.session.Principal(), attributes, renewed}, m.Stamp.Tick)
}
