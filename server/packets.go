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

// beat is the payload of wire.TopicHeartbeat: a JSON object, or nothing. Unknown names are ignored.
type beat struct {
	// Interval until the client's next heartbeats; 0: as before.
	Interval wire.Milliseconds `json:"interval"`
	// Attributes replace those of the session; nil: as before.
	Attributes wire.Attributes `json:"attributes"`
	// Network and Region are where the client is. If one is given, the other one is unknown. If
	// neither is, they are as before.
	Network *string `json:"network"`
	Region  *string `json:"region"`
	// Outcomes of silences since the last report.
	Outcomes []wire.IdleOutcomes `json:"outcomes"`
}

// packet handles a packet from a client with a session.
func (p *peer) packet(frame []byte, m transport.Moment) {
	var err error
	switch t := mqtt.TypeOf(frame[0]); t {
	case mqtt.PINGREQ:
		p.beat(m, true)
		*p.out = append(*p.out, mqtt.Pong...)
	case mqtt.PUBLISH:
		err = p.published(frame, m)
	case mqtt.SUBSCRIBE:
		err = p.subscribed(frame, m)
	case mqtt.UNSUBSCRIBE:
		err = p.unsubscribed(frame, m)
	case mqtt.PUBACK:
		err = p.acknowledged(frame, m)
	case mqtt.PUBREL: // the second half of QoS 2: the message was handled with the PUBLISH
		var id uint16
		if id, err = mqtt.ParseAck(frame, p.version); err == nil {
			p.beat(m, false)
			*p.out = mqtt.AppendComplete(*p.out, id)
		}
	case mqtt.DISCONNECT:
		var d mqtt.Disconnect
		if d, err = mqtt.ParseDisconnect(frame, p.version); err == nil {
			p.leave(m, d.Reason)
		}
	case mqtt.CONNECT:
		err = &mqtt.Error{Reason: mqtt.ProtocolError, Detail: "a second CONNECT"} // [MQTT-3.1.0-2]
	default: // the server has sent nothing that these could answer
		err = &mqtt.Error{Reason: mqtt.ProtocolError, Detail: t.String() + " from a client, unasked"}
	}
	if err != nil {
		p.broken(nil, err)
	}
}

// leave ends the session of a client that disconnects on purpose. Its will is published
// unless the reason is success [MQTT-3.14.4-3].
func (p *peer) leave(m transport.Moment, why mqtt.Reason) {
	p.flush()
	if v, ok := p.s.table.Leave(p.session, p); ok && !p.probe {
		p.s.recordDescriptions(p.s.descriptions.last(p.key()))
		if why == mqtt.Success {
			p.s.recorder.Left(p.key(), v.Arrival, m.Read)
		} else {
			p.s.recorder.Offline(p.key(), v.Arrival, m.Read, m.Read)
		}
		if p.presence.Kind == presences.Clients {
			p.s.left.Add(1)
		}
		p.log("Client left", "code", why.String())
	}
	p.bye(nil)
}

// published handles a PUBLISH. Every PUBLISH counts as a heartbeat, whatever its topic.
func (p *peer) published(frame []byte, m transport.Moment) error {
	pub, err := mqtt.ParsePublish(frame, p.version)
	if err != nil {
		return err
	}
	p.beat(m, false)
	if pub.HasTopicAlias {
		if err := p.unalias(&pub); err != nil {
			return err
		}
	}
	switch {
	case p.viewer && ours(pub.Topic):
		p.acknowledge(pub, notMember)
	case pub.Topic == wire.TopicHeartbeat:
		r := p.signed(&pub, m)
		if r == nil {
			r = p.told(pub.Payload, m)
		}
		p.acknowledge(pub, r)
	case pub.Topic == wire.TopicKeepAlive:
		r := p.signed(&pub, m)
		if r == nil {
			r = p.keepAlive(pub.Payload, m)
		}
		p.acknowledge(pub, r)
	case pub.Topic == wire.TopicReport && pub.QoS == 2:
		p.acknowledge(pub, &refusal{why: refusals.QoS, reason: mqtt.ImplementationSpecific, detail: "reports are taken with QoS 1"})
	case pub.Topic == wire.TopicReport:
		p.report(pub)
	default:
		p.acknowledge(pub, foreign)
	}
	return nil
}

// acknowledge answers a PUBLISH. If r isn't nil, the message is refused. Then the server
// disconnects the client only if the client must learn of the refusal, and no acknowledgement
// can tell it.
func (p *peer) acknowledge(pub mqtt.Publish, r *refusal) {
	code, text := mqtt.Success, ""
	if r != nil {
		if r.vital() && (p.version != mqtt.V5 || pub.QoS == 0) {
			p.refuse(*r)
			return
		}
		p.dropped(pub.Topic, *r)
		code, text = r.reason, r.detail
	}
	if pub.QoS > 0 {
		p.puback(pub, code, text)
	}
}

// vital reports whether a client must learn that its message was refused: none of its
// heartbeats count, or an agent must send a report again.
func (r *refusal) vital() bool {
	switch r.why {
	case refusals.Signature, refusals.Skew, refusals.Replay, refusals.Busy:
		return !r.tolerated
	}
	return false
}

// puback appends a PUBACK, or a PUBREC for QoS 2. After a heartbeat it says how busy the
// server is.
func (p *peer) puback(pub mqtt.Publish, reason mqtt.Reason, text string) {
	a := mqtt.Puback{PacketID: pub.PacketID, Reason: reason}
	if !p.quiet {
		a.Text = text
		if pub.Topic == wire.TopicHeartbeat {
			a.User = []mqtt.User{
				{Name: wire.PropQueueDelay, Value: strconv.FormatInt(p.s.queueDelay().Microseconds(), 10)},
				{Name: wire.PropSessions, Value: strconv.Itoa(p.s.table.Live())},
			}
		}
	}
	if pub.QoS == 2 {
		*p.out = a.AppendReceived(*p.out, p.version, p.limit)
		return
	}
	*p.out = a.Append(*p.out, p.version, p.limit)
}

// signed checks the signature of a heartbeat if it needs one. The heartbeat counts only if the
// signature is valid.
func (p *peer) signed(pub *mqtt.Publish, m transport.Moment) *refusal {
	if p.more == nil || p.more.signature == nil {
		return nil
	}
	r := p.more.signature.check(pub, time.Now(), p.presence.MaxSkew)
	if r == nil {
		p.alive(m)
	}
	return r
}

// told handles the payload of a heartbeat. If a part of it is wrong, nothing changes.
func (p *peer) told(payload []byte, m transport.Moment) *refusal {
	if len(payload) == 0 {
		return nil
	}
	var b beat
	if err := wire.DecodeHeartbeat(payload, &b); err != nil {
		return &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: err.Error()}
	}
	if err := wire.CheckAttributes(b.Attributes); err != nil {
		return &refusal{why: refusals.Payload, reason: mqtt.QuotaExceeded, detail: err.Error()}
	}
	rules, interval := p.rules(), time.Duration(0) // as before
	if b.Network != nil || b.Region != nil {
		var network, region string
		if b.Network != nil {
			network = *b.Network
		}
		if b.Region != nil {
			region = *b.Region
		}
		if !wire.ValidLocation(network) || !wire.ValidLocation(region) {
			return badPlace
		}
		rules = p.s.shared.Of(p.presence.At(network, region))
	}
	// The client's interval may be too long for its new place. Then the server refuses this
	// heartbeat's data. Only clients of version 5 can learn that from the PUBACK.
	if b.Interval != 0 || rules != p.rules() && p.version == mqtt.V5 {
		asked := cmp.Or(time.Duration(b.Interval)*time.Millisecond, p.s.table.Interval(p.session))
		var r *refusal
		if interval, r = p.bounded(rules, asked); r != nil {
			return r
		}
	}
	if len(b.Outcomes) > 0 {
		if r := p.reportOutcomes(rules, b.Outcomes, m.Stamp.Tick); r != nil {
			return r
		}
	}
	if rules != p.rules() {
		p.extra().moved = rules
	}
	p.says(b.Attributes, interval, m)
	return nil
}

var badPlace = &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: "a network and a region are at most 32 of A-Z a-z 0-9 . _ -"}

// rules returns the rules for where the client is now.
func (p *peer) rules() *presences.Presence {
	if p.more != nil && p.more.moved != nil {
		return p.more.moved
	}
	return p.presence
}

// reportOutcomes takes what a client reports about its silences.
func (p *peer) reportOutcomes(rules *presences.Presence, all []wire.IdleOutcomes, now session.Tick) *refusal {
	if err := wire.CheckIdleOutcomes(all); err != nil {
		return &refusal{why: refusals.Payload, reason: mqtt.QuotaExceeded, detail: err.Error()}
	}
	x := p.extra()
	if x.reported != 0 && now-x.reported < session.Ticks(reportEvery) {
		return &refusal{why: refusals.Payload, reason: mqtt.QuotaExceeded, detail: fmt.Sprintf("outcomes may be reported every %v", reportEvery)}
	}
	x.reported = now
	if p.presence.Kind == presences.Clients && !p.probe {
		class, client := p.session.Key()
		p.s.outcomes.add(network{class.Name(), rules.Network}, client, all)
	}
	return nil
}

// keepAlive handles the payload of wire.TopicKeepAlive.
func (p *peer) keepAlive(payload []byte, m transport.Moment) *refusal {
	seconds, err := strconv.ParseUint(string(payload), 10, 16)
	if err != nil {
		return &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: "a keep-alive is a number of seconds"}
	}
	interval, r := p.bounded(p.rules(), time.Duration(seconds)*time.Second)
	if r == nil {
		p.says(nil, interval, m)
	}
	return r
}

// bounded returns the interval that applies if a client asks for one. It refuses an interval
// that is too long, because the client would count as offline.
func (p *peer) bounded(rules *presences.Presence, asked time.Duration) (time.Duration, *refusal) {
	interval := rules.Interval(asked, p.probe)
	if asked <= 0 || asked > interval {
		return 0, &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: fmt.Sprintf("the longest interval here is %v", rules.Interval(0, p.probe))}
	}
	return interval, nil
}

// says records new attributes, unless they are nil, and a new interval, unless it is 0. The
// interval counts at once.
func (p *peer) says(attributes map[string]string, interval time.Duration, m transport.Moment) {
	before := p.s.table.Interval(p.session)
	renewed := interval != 0 && p.s.table.Renew(p.session, p.presence.Lease(interval))
	if p.probe {
		return
	}
	if renewed && interval > before {
		// Other servers must know the interval at once: if this server fails, they wait that
		// long for the client.
		p.s.recorder.Renew(p.key(), p.arrival, interval)
		renewed = false
	}
	p.s.describe(p.key(), said{p.session.Principal(), attributes, renewed}, m.Stamp.Tick)
}
