package wire

import "strings"

// TopicPresence is the prefix of the topics on which servers publish the state of clients. The
// rest is "<namespace>/<presence>/<client>". A client's will also appears there, unchanged, when
// the client goes offline, except to subscribers of "+".
//
// A subscriber first gets a message for each online client, with RETAIN set. If it subscribed to
// all clients ("+"), a message for EndOfClientList ends this list. Then it gets each change with its
// revision. It must accept messages with RETAIN as they are, and ignore a change whose revision
// isn't higher than the one that it knows for the client.
const TopicPresence = "$rollcall/presence/"

// Reserved names that can be used in place of a client ID. They contain U+0000, which MQTT forbids in client
// IDs, so they can't clash with a real client, even one named "+" or "$current".
const (
	// EndOfClientList is the pseudo client ID of the message that ends the initial list of online clients.
	// Clients that weren't in the list are offline. The message's topic ends in "$current".
	EndOfClientList = "\x00current"
	// AllClients stands for all clients of a Presence in a subscription. Its topic ends in "+".
	AllClients = "\x00all"
)

const topicSegmentEndOfList, topicSegmentAllClients = "$current", "+"

// MaxWillBytes is the maximum length of a will's payload, in bytes.
const MaxWillBytes = 256

// ClientState is the state of a client on a presence topic.
type ClientState string

// The values of ClientState.
const (
	StateOnline  ClientState = "online"
	StateOffline ClientState = "offline"
	// StateEndOfList is the state in the message that ends the initial list of online clients
	// (EndOfClientList).
	StateEndOfList ClientState = "current"
)

// OfflineReason is why a client is offline. It is empty if the client is unknown, or if a version without
// reasons has marked it offline.
type OfflineReason string

// The values of OfflineReason. They are stored in etcd.
const (
	// OfflineDisconnected means that the client ended its session on purpose.
	OfflineDisconnected OfflineReason = "disconnected"
	// OfflineConnectionLost means that the connection closed without the client's DISCONNECT, and that the
	// client didn't reconnect in time.
	OfflineConnectionLost OfflineReason = "connectionLost"
	// OfflineLeaseEnded means that the client fell silent, missed a wake-up, or didn't reconnect after its
	// server was lost.
	OfflineLeaseEnded OfflineReason = "leaseEnded"
	// OfflineRevoked means that the client's credential has lost a permission.
	OfflineRevoked OfflineReason = "revoked"
)

// PresenceState is the payload on a presence topic, as JSON.
type PresenceState struct {
	State ClientState `json:"state"`
	// Revision is the etcd revision of the client's record or, for EndOfClientList, of the whole list. Later
	// changes have higher revisions, unless etcd was restored from a backup. In that case, servers send the
	// list again.
	Revision int64 `json:"revision"`
	// Server is the "namespace/name" of the server that the client is or was connected to. A client that
	// moves to another server stays online, and only this field changes.
	Server string `json:"server,omitempty"`
	// Since is when the client came online or went offline (Unix milliseconds).
	Since int64 `json:"since,omitempty"`
	// LastSeen is the time of the last heartbeat of an offline client (Unix milliseconds). If the
	// client disconnected on purpose, it equals Since.
	LastSeen int64 `json:"lastSeen,omitempty"`
	// Interval is the time between the client's heartbeats, in milliseconds.
	Interval   int64             `json:"interval,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Reason is set only for an offline client.
	Reason OfflineReason `json:"reason,omitempty"`
	// Will is the MQTT will message of an offline client, if the client set one.
	Will []byte `json:"will,omitzero"`
	// OnlineClients is the number of clients in the list. It is only set for EndOfClientList.
	OnlineClients int `json:"online,omitempty"`
}

// MaxSubscriptions is how many subscriptions of one connection a server accepts.
const MaxSubscriptions = 10_000

// PresenceTopic returns the topic of a client ID, of EndOfClientList or of AllClients.
func PresenceTopic(namespace, presence, client string) string {
	return stateTopic(TopicPresence, namespace, presence, client)
}

func stateTopic(prefix, namespace, presence, client string) string {
	var segment string
	switch client {
	case EndOfClientList:
		segment = topicSegmentEndOfList
	case AllClients:
		segment = topicSegmentAllClients
	default:
		segment = EscapeClientID(client)
	}
	return prefix + namespace + "/" + presence + "/" + segment
}

// ParsePresenceTopic is the inverse of PresenceTopic. ok is false if it isn't a presence topic.
func ParsePresenceTopic(topic string) (namespace, presence, client string, ok bool) {
	return parseStateTopic(TopicPresence, topic)
}

func parseStateTopic(prefix, topic string) (namespace, presence, client string, ok bool) {
	rest, ok := strings.CutPrefix(topic, prefix)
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
	case topicSegmentEndOfList:
		client = EndOfClientList
	case topicSegmentAllClients:
		client = AllClients
	default:
		if client, ok = UnescapeClientID(parts[2]); !ok {
			return "", "", "", false
		}
	}
	return parts[0], parts[1], client, true
}
