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
	// maxDropped is the longest PUBLISH that is read to its end and dropped, in bytes.
	maxDropped = 1 << 20
	// maxSubscribe is the longest SUBSCRIBE and UNSUBSCRIBE, in bytes: some clients send all
	// their filters in one packet.
	maxSubscribe = 64 << 10
	// maxAliases limits the topic aliases of one connection. keepTopic is how many bytes the
	// server keeps of a topic whose messages it drops.
	maxAliases, keepTopic = 64, 64
)

// shortened returns the part of a topic that is kept.
func shortened(topic string) string {
	if len(topic) <= keepTopic {
		return topic
	}
	return strings.ToValidUTF8(topic[:keepTopic], "") + "…"
}

// unalias replaces a topic alias by its topic. CONNACK allows no aliases, but some clients
// send them anyway.
func (p *peer) unalias(pub *mqtt.Publish) error {
	x := p.extra()
	topic, known := x.aliases[pub.TopicAlias]
	switch {
	case pub.TopicAlias == 0, pub.Topic == "" && !known, !known && len(x.aliases) >= maxAliases:
		return &mqtt.Error{Reason: mqtt.TopicAliasInvalid, Detail: "a topic alias that stands for nothing"}
	case pub.Topic == "":
		pub.Topic = topic
		return nil
	}
	if x.aliases == nil {
		x.aliases = map[uint16]string{}
	}
	x.aliases[pub.TopicAlias] = shortened(pub.Topic)
	return nil
}

// passing is a PUBLISH that is too long to be kept. It is read to its end, and acknowledged
// then.
type passing struct {
	pub  mqtt.Publish
	left int // bytes that are still to come
}

// pass drops the beginning of b if it belongs to a PUBLISH that is too long. It returns how
// many bytes it has dropped. It returns false if b has another packet, or one that is longer
// than maxDropped.
func (p *peer) pass(b []byte, m transport.Moment) (used int, ok bool) {
	if p.more == nil || p.more.passing == nil {
		if p.session == nil || mqtt.TypeOf(b[0]) != mqtt.PUBLISH {
			return 0, false
		}
		pub, n, err := mqtt.Beginning(b)
		if err != nil || n > maxDropped {
			return 0, false
		}
		if n == 0 {
			return 0, true // more must come
		}
		p.extra().passing = &passing{pub, n}
	}
	x := p.more.passing
	used = min(x.left, len(b))
	x.left -= used
	p.beat(m, false) // each part counts, because the client can't ping in between
	if x.left == 0 {
		p.more.passing = nil
		if ours(x.pub.Topic) {
			p.acknowledge(x.pub, &refusal{why: refusals.TooLarge, reason: mqtt.QuotaExceeded, detail: fmt.Sprintf("the packet has more than %d bytes", p.longest())})
		} else {
			p.acknowledge(x.pub, foreign)
		}
	}
	return used, true
}

// ours reports whether Rollcall uses a topic.
func ours(topic string) bool {
	return topic == wire.TopicHeartbeat || topic == wire.TopicKeepAlive || topic == wire.TopicReport
}

// foreign refuses a PUBLISH to another topic.
var foreign = &refusal{why: refusals.Topic, reason: mqtt.TopicNameInvalid, detail: "Rollcall takes heartbeats on " + wire.TopicHeartbeat + ", and passes no messages on"}
