package server

import (
	"fmt"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// Ordinary MQTT clients publish and subscribe to topics that Rollcall doesn't know.
// Disconnecting them wouldn't help, because they would reconnect and do the same. So the
// server drops such packets, acknowledges them, and logs what to change.

const (
	// maxDroppedPublishBytes is the size of the largest PUBLISH that the server reads to its end and drops.
	maxDroppedPublishBytes = 1 << 20
	// maxSubscribeBytes limits SUBSCRIBE and UNSUBSCRIBE. It is large because some clients send all their
	// filters in one packet.
	maxSubscribeBytes = 64 << 10
	// maxTopicAliases limits the topic aliases of one connection. maxKeptTopicBytes is how many bytes the
	// server keeps of a topic whose messages it drops.
	maxTopicAliases, maxKeptTopicBytes = 64, 64
)

// truncateTopic shortens a topic to maxKeptTopicBytes, and marks the cut with an ellipsis.
func truncateTopic(topic string) string {
	if len(topic) <= maxKeptTopicBytes {
		return topic
	}
	return strings.ToValidUTF8(topic[:maxKeptTopicBytes], "") + "…"
}

// resolveTopicAlias replaces a topic alias by its topic. CONNACK allows no aliases, but some clients
// send them anyway.
func (p *clientPeer) resolveTopicAlias(pub *mqtt.Publish) error {
	x := p.ensureExtras()
	topic, known := x.topicsByAlias[pub.TopicAlias]
	switch {
	case pub.TopicAlias == 0, pub.Topic == "" && !known, !known && len(x.topicsByAlias) >= maxTopicAliases:
		return &mqtt.PacketError{Reason: mqtt.TopicAliasInvalid, Detail: "a topic alias that stands for nothing"}
	case pub.Topic == "":
		pub.Topic = topic
		return nil
	}
	if x.topicsByAlias == nil {
		x.topicsByAlias = map[uint16]string{}
	}
	x.topicsByAlias[pub.TopicAlias] = truncateTopic(pub.Topic)
	return nil
}

// oversizedPublish is a PUBLISH that is too long to buffer. The server discards it as it arrives, and then
// acknowledges it.
type oversizedPublish struct {
	pub            mqtt.Publish
	remainingBytes int
}

// discardOversizedPublish drops the beginning of b if it belongs to a PUBLISH that is too long, and returns
// the number of dropped bytes. It returns false if b has another kind of packet, or a PUBLISH that is longer
// than maxDroppedPublishBytes.
func (p *clientPeer) discardOversizedPublish(b []byte, m transport.ReadInfo) (used int, ok bool) {
	if p.extras == nil || p.extras.oversized == nil {
		if p.session == nil || mqtt.TypeOf(b[0]) != mqtt.PUBLISH {
			return 0, false
		}
		pub, n, err := mqtt.ParsePublishHeader(b)
		if err != nil || n > maxDroppedPublishBytes {
			return 0, false
		}
		if n == 0 {
			return 0, true // the header is incomplete
		}
		p.ensureExtras().oversized = &oversizedPublish{pub, n}
	}
	x := p.extras.oversized
	used = min(x.remainingBytes, len(b))
	x.remainingBytes -= used
	p.countHeartbeat(m, false) // each part counts as a heartbeat, because the client can't ping in between
	if x.remainingBytes == 0 {
		p.extras.oversized = nil
		if isRollcallTopic(x.pub.Topic) {
			p.answerPublish(x.pub, &refusal{cause: refusals.TooLarge, reasonCode: mqtt.QuotaExceeded, detail: fmt.Sprintf("the packet has more than %d bytes", p.maxIncomingBytes())})
		} else {
			p.answerPublish(x.pub, unknownTopicRefusal)
		}
	}
	return used, true
}

// isRollcallTopic reports whether Rollcall uses a topic.
func isRollcallTopic(topic string) bool {
	return topic == wire.TopicHeartbeat || topic == wire.TopicKeepAlive || topic == wire.TopicReport
}

// unknownTopicRefusal refuses a PUBLISH to a topic that Rollcall doesn't use.
var unknownTopicRefusal = &refusal{cause: refusals.Topic, reasonCode: mqtt.TopicNameInvalid, detail: "Rollcall takes heartbeats on " + wire.TopicHeartbeat + ", and passes no messages on"}
