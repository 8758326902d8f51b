package wire

import "strings"

// TopicPresence is the prefix of the topics on which servers publish the state of clients. The
// rest is "<namespace>/<presence>/<client>". A client's will also appears there, unchanged, when
// the client goes offline.
//
// A subscriber first gets a message for each online client, with RETAIN set. If it subscribed to
// all clients ("+"), a message for EndOfClientList ends this list. Then it gets each change with its
// revision. It must accept messages with RETAIN as they are, and ignore a change whose revision
// isn't higher than the one that it knows for the client.
const TopicPresence = "$rollcall/presence/"

// Reserved names that take the place of a client ID. They contain U+0000, which MQTT doesn't allow in a
// client ID. A client can therefore be called "+" or "$current".
const (
	// EndOfClientList is the subject of the message that ends the list of online clients. All clients
	// that weren't in the list are offline. Its topic ends in "$current".
	EndOfClientList = "\x00current"
	// AllClients stands for all clients of a Presence in a subscription. Its topic ends in "+".
	AllClients = "\x00all"
)

const segmentEndOfList, segmentAllClients = "$current", "+"

// MaxWillBytes is the maximum length of a will's payload, in bytes.
const MaxWillBytes = 256

// ClientState is the state of a client on a presence topic.
type ClientState string

// The values of ClientState.
const (
	StateOnline  ClientState = "online"
	StateOffline ClientState = "offline"
	// StateCurrent is only used for EndOfClientList.
	StateCurrent ClientState = "current"
)

// PresenceState is the payload on a presence topic, as JSON.
type PresenceState struct {
	State ClientState `json:"state"`
	// Revision of the client's record. For EndOfClientList, it is the revision of the whole list. Later
	// changes have higher ones, unless etcd was restored from a backup: then servers send the list
	// again.
	Revision int64 `json:"revision"`
	// Server ("namespace/name") that the client is or was connected to. It changes when the client
	// moves to another server, and the client stays online then.
	Server string `json:"server,omitempty"`
	// Since is when the client came online or went offline (Unix milliseconds).
	Since int64 `json:"since,omitempty"`
	// LastSeen is the time of the last heartbeat of an offline client (Unix milliseconds). If the
	// client disconnected on purpose, it equals Since.
	LastSeen int64 `json:"lastSeen,omitempty"`
	// Interval between heartbeats, in milliseconds.
	Interval   int64             `json:"interval,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Will of an offline client that had one.
	Will []byte `json:"will,omitzero"`
	// OnlineClients is the number of clients in the list. It is only set for EndOfClientList.
	OnlineClients int `json:"online,omitempty"`
}

// MaxSubscriptions is the maximum number of subscriptions of one connection.
const MaxSubscriptions = 16

// PresenceTopic returns the topic of a client ID, of EndOfClientList or of AllClients.
func PresenceTopic(namespace, presence, client string) string {
	var segment string
	switch client {
	case EndOfClientList:
		segment = segmentEndOfList
	case AllClients:
		segment = segmentAllClients
	default:
		segment = EscapeClientID(client)
	}
	return TopicPresence + namespace + "/" + presence + "/" + segment
}

// ParsePresenceTopic is the inverse of PresenceTopic. ok is false if it isn't a presence topic.
func ParsePresenceTopic(topic string) (namespace, presence, client string, ok bool) {
	rest, ok := strings.CutPrefix(topic, TopicPresence)
	parts := strings.Split(rest, "/")
	if !ok || len(parts) != 3 {
		return "", "", "", false
	}
	for _, part := range parts[:2] {
		if part == "" || strings.ContainsAny(part, "+#") {
			return "", "", "", false
		}
	}
	switch parts[2] {
	case segmentEndOfList:
		client = EndOfClientList
	case segmentAllClients:
		client = AllClients
	default:
		if client, ok = UnescapeClientID(parts[2]); !ok {
			return "", "", "", false
		}
	}
	return parts[0], parts[1], client, true
}
