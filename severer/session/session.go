// Package session says which connections are sessions. A session is a long-lived connection whose client expects to
// reconnect, so closing it is how it drains. A database's connection, an unknown protocol, and the streamed answer to a
// POST are no sessions.
//
// The table protocols has all that the severer knows about them. Package httpflow applies it to HTTP/1.x, and package
// outcomes to the other cleartext protocols. Package policy says when sessions leave their pod.
//
// These aren't the sessions of heartbeat servers, or those of session affinity. The package does no I/O.
package session

import (
	"net/http"
	"slices"
	"strings"
)

// Kind is the protocol of a session. The eBPF program of package outcomes has the numbers of None, WebSocket and Upgraded too.
type Kind uint8

// The kinds of sessions.
const (
	None Kind = iota
	WebSocket
	EventStream
	MQTT
	NATS
	RedisSubscriber
	// Upgraded is any upgrade of HTTP/1.x for the eBPF program, until a message of the client shows a WebSocket.
	Upgraded Kind = 255
)

// protocol says how to recognize one kind of session. Signatures explains the patterns.
type protocol struct {
	kind Kind
	// appProtocols are the values of a Service's appProtocol that name the protocol inside TLS.
	appProtocols []string
	// answer begins the session, if its request is a GET.
	answer answer
	// opens has the patterns of a client's first bytes.
	opens []string
	// subscribes has the commands that begin a session at any time. Any command but these and asks ends it again.
	subscribes []string
	// asks has the messages that the protocol obliges the application to answer.
	asks []string
	// continues has a client's later messages. They show the protocol if the severer has missed the connection's beginning.
	continues []string
	// If sizeOffset isn't zero, such a packet must be that much longer than its second byte says. It is then one whole message.
	sizeOffset int8
}

// answer is an HTTP response with a status, and a header whose value has a prefix.
type answer struct {
	status         int
	header, prefix string
}

var protocols = []protocol{
	{
		kind: WebSocket, appProtocols: []string{"kubernetes.io/wss", "wss"},
		answer: answer{http.StatusSwitchingProtocols, "Upgrade", "websocket"},
		// These are a ping (RFC 6455, section 5.5.2), and an event of Socket.IO with the ID of an acknowledgement.
		asks: []string{"\x89", "\x8142#"},
		// These are text and data, both also compressed, a ping and a pong. Their second byte has the bit 128 for the mask.
		continues: []string{"\x81", "\x82", "\xc1", "\xc2", "\x89", "\x8a"}, sizeOffset: 6 - 128,
	},
	{
		kind:   EventStream,
		answer: answer{http.StatusOK, "Content-Type", "text/event-stream"},
	},
	{
		kind: MQTT, appProtocols: []string{"mqtts", "secure-mqtt"},
		// A CONNECT has one or two bytes of length, and then the protocol's name. MQIsdp is that of MQTT 3.1.
		opens: []string{"\x10?\x00\x04MQTT", "\x10??\x00\x04MQTT", "\x10?\x00\x06MQIsdp", "\x10??\x00\x06MQIsdp"},
		// These are CONNECT, PUBLISH with QoS 1 or 2, SUBSCRIBE and PINGREQ (MQTT 5.0, section 2.1.2).
		asks: []string{"\x10", "\x32", "\x33", "\x34", "\x35", "\x82", "\xc0\x00"},
		// These are PUBLISH with QoS 0 or 1, PUBACK and PINGREQ.
		continues: []string{"\x30?\x00", "\x32?\x00", "\x40\x02", "\xc0\x00"}, sizeOffset: 2,
	},
	{
		kind:  NATS,
		opens: []string{"CONNECT {"},
		asks:  []string{"PING\r\n"},
		// A client of Redis can send the same PING, but no PONG.
		continues: []string{"PUB ", "PONG\r\n"},
	},
	{
		kind:       RedisSubscriber,
		subscribes: []string{"*#\r\n$9\r\nSUBS", "*#\r\n$10\r\nPSU", "*#\r\n$10\r\nSSU"},
		asks:       []string{"*#\r\n$4\r\nPING"},
	},
}

// OfAppProtocol returns the kind of all connections to a port of a Service, or None.
func OfAppProtocol(appProtocol string) Kind {
	return find(func(p protocol) bool { return slices.Contains(p.appProtocols, strings.ToLower(appProtocol)) })
}

// OfAnswer returns the kind of session that the response to a GET begins, or None.
func OfAnswer(status int, header http.Header) Kind {
	return find(func(p protocol) bool {
		return p.answer.status == status && strings.HasPrefix(strings.ToLower(header.Get(p.answer.header)), p.answer.prefix)
	})
}

func find(matches func(protocol) bool) Kind {
	if i := slices.IndexFunc(protocols, matches); i >= 0 {
		return protocols[i].kind
	}
	return None
}
