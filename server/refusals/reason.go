package refusals

// Reason is why a client, a connection or a message was refused. It is a label of
// rollcall_server_refusals_total, and part of HTTP responses.
type Reason string

// These are the reasons for which the server closes a connection.
const (
	Address     Reason = "address"     // too many connections from one client address
	Connections Reason = "connections" // the server has reached its total limit of connections
	Listener    Reason = "listener"    // too many connections to one listener
	NotConnect  Reason = "not-connect" // the first packet isn't CONNECT
	Origin      Reason = "origin"      // the web page's origin isn't allowed
	Pong        Reason = "pong"        // no answer to a WebSocket ping
	Proxy       Reason = "proxy"       // no valid PROXY protocol header
	Strangers   Reason = "strangers"   // too many connections haven't started a session yet
	Subprotocol Reason = "subprotocol" // the WebSocket client didn't request the MQTT subprotocol
	Timeout     Reason = "timeout"     // the client didn't send CONNECT in time
	TLS         Reason = "tls"         // the TLS handshake failed
	Untrusted   Reason = "untrusted"   // the connection doesn't come from the load balancer
)

// These are the reasons for which the server refuses a client.
const (
	Absent       Reason = "absent" // the client asked to end its session, but has none
	Busy         Reason = "busy"
	ClientID     Reason = "client-id"
	Connected    Reason = "connected" // the client asked over HTTP to end its session, but is connected over MQTT
	Credentials  Reason = "credentials"
	Draining     Reason = "draining"
	Full         Reason = "full"
	Presence     Reason = "presence"
	PresenceFull Reason = "presence-full"
	Principal    Reason = "principal" // the client ID is already in use by a different principal
	Shedding     Reason = "shedding"  // all servers are overloaded
	Starting     Reason = "starting"
	Unauthorized Reason = "unauthorized"
	UserName     Reason = "user-name"
	Version      Reason = "version"
)

// These are the reasons for which the server refuses a packet.
const (
	Alias         Reason = "alias"
	Filter        Reason = "filter"
	Malformed     Reason = "malformed"
	Payload       Reason = "payload"
	Protocol      Reason = "protocol"
	QoS           Reason = "qos"
	Replay        Reason = "replay" // the signature's timestamp isn't later than that of the previous signature
	Retain        Reason = "retain"
	Signature     Reason = "signature"
	Skew          Reason = "skew" // the client's clock is wrong
	Slow          Reason = "slow" // the subscriber reads its messages too slowly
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
	DatagramForged   Reason = "datagram-forged"   // the datagram wasn't encrypted with a key that this process has issued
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
