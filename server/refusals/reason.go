package refusals

// Reason is why a client, a connection or a message was refused. It is a label of
// rollcall_server_refusals_total, and part of HTTP responses.
type Reason string

// The reasons to close a connection.
const (
	Address     Reason = "address"     // too many connections from one client address
	Connections Reason = "connections" // too many connections in all
	Listener    Reason = "listener"    // too many connections to one listener
	NotConnect  Reason = "not-connect" // the first packet isn't CONNECT
	Origin      Reason = "origin"      // the web page's origin isn't allowed
	Pong        Reason = "pong"        // no answer to a WebSocket ping
	Proxy       Reason = "proxy"       // no valid PROXY protocol header
	Strangers   Reason = "strangers"   // too many connections without a session
	Subprotocol Reason = "subprotocol" // the WebSocket doesn't carry MQTT
	Timeout     Reason = "timeout"     // no CONNECT in time
	TLS         Reason = "tls"         // the TLS handshake failed
	Untrusted   Reason = "untrusted"   // the connection doesn't come from the load balancer
)

// The reasons to refuse a client.
const (
	Absent       Reason = "absent" // the client wants to leave, but has no session
	Busy         Reason = "busy"
	ClientID     Reason = "client-id"
	Connected    Reason = "connected" // the client wants to leave by HTTP, but is connected by MQTT
	Credentials  Reason = "credentials"
	Draining     Reason = "draining"
	Full         Reason = "full"
	Presence     Reason = "presence"
	PresenceFull Reason = "presence-full"
	Principal    Reason = "principal" // the client ID has a session of another credential
	Shedding     Reason = "shedding"  // all servers are overloaded
	Starting     Reason = "starting"
	Unauthorized Reason = "unauthorized"
	UserName     Reason = "user-name"
	Version      Reason = "version"
)

// The reasons to refuse a packet.
const (
	Alias         Reason = "alias"
	Filter        Reason = "filter"
	Malformed     Reason = "malformed"
	Payload       Reason = "payload"
	Protocol      Reason = "protocol"
	QoS           Reason = "qos"
	Replay        Reason = "replay" // the signature isn't newer than the last one
	Retain        Reason = "retain"
	Signature     Reason = "signature"
	Skew          Reason = "skew" // the client's clock is wrong
	Slow          Reason = "slow" // the client reads too slowly
	Store         Reason = "store"
	Subscriptions Reason = "subscriptions"
	TooLarge      Reason = "too-large"
	Topic         Reason = "topic"
	Will          Reason = "will"
)

// The reasons to refuse a datagram. The server drops such a datagram without a response, except for
// DatagramSkew.
const (
	Datagram         Reason = "datagram"          // the datagram is malformed
	DatagramFlood    Reason = "datagram-flood"    // too many forged datagrams came from the same address
	DatagramForged   Reason = "datagram-forged"   // sealed with a key that this process didn't issue
	DatagramReplayed Reason = "datagram-replayed" // the datagram's counter was used before
	DatagramSkew     Reason = "datagram-skew"     // the datagram's time is too far from the server's
)

// allReasons lists the reasons whose metrics are initialized to 0 at startup.
var allReasons = []Reason{
	Address, Connections, Listener, NotConnect, Origin, Pong, Proxy, Strangers, Subprotocol, Timeout, TLS, Untrusted,
	Absent, Busy, ClientID, Connected, Credentials, Draining, Full, Presence, PresenceFull, Principal, Shedding, Starting, Unauthorized, UserName, Version,
	Alias, Filter, Malformed, Payload, Protocol, QoS, Replay, Retain, Signature, Skew, Slow, Store, Subscriptions, TooLarge, Topic, Will,
	Datagram, DatagramFlood, DatagramForged, DatagramReplayed, DatagramSkew,
}
