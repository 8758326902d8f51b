package record

import "time"

// SessionKey names one client of one Presence.
type SessionKey struct {
	Namespace string `json:"namespace"`
	Presence  string `json:"presence"`
	Client    string `json:"client"`
}

// Session is the record of a client. The server that holds the session knows the revision of
// its last write. If another server has written since, the revision differs and etcd refuses
// further writes of the first server.
type Session struct {
	Server      string `json:"server"` // "namespace/pod"
	Incarnation string `json:"incarnation"`
	Principal   string `json:"principal,omitempty"`
	// Offline means that the client disconnected or was silent for too long. Such a record is
	// called a tombstone.
	Offline bool `json:"offline,omitempty"`
	// Since is when the client connected to this server, or went offline (Unix milliseconds).
	Since int64 `json:"since"`
	// LastSeen is set on tombstones (Unix milliseconds).
	LastSeen int64 `json:"lastSeen,omitempty"`
	// Interval between the client's heartbeats, in milliseconds.
	Interval   int64             `json:"interval"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Will is the message that servers publish on the client's presence topic when it goes
	// offline. nil: there is none, or the client disconnected on purpose.
	Will []byte `json:"will,omitzero"`
}

// SessionLeaseTTL is how long etcd keeps the sessions of a server that stops renewing their lease. It is long,
// because it only removes the records of servers that never come back.
const SessionLeaseTTL = 24 * time.Hour
