package record

import "time"

// Directive is the controller's order to one run of a server's process to move its clients, or to refuse new
// ones. It applies until it is deleted.
type Directive struct {
	Failover    string `json:"failover"` // "namespace/name"; empty if RefuseNewClients is set
	Incarnation string `json:"incarnation"`
	// Drain moves all clients, and the server accepts no new ones. Otherwise the server moves ClientsToMove
	// clients and still accepts new ones, unless RefuseNewClients is set.
	Drain bool `json:"drain,omitempty"`
	// RefuseNewClients makes the server reject new clients and keep the present ones. Rejected clients
	// come back after RetryAfterMillis to 2 × RetryAfterMillis.
	RefuseNewClients bool         `json:"refuse,omitempty"`
	RetryAfterMillis int          `json:"retryAfter,omitempty"`
	ClientsToMove    int          `json:"count,omitempty"`
	Targets          []MoveTarget `json:"targets"`
	// FirstWaveSize is the number of clients that are moved immediately. The others follow at
	// ClientsPerSecond.
	ClientsPerSecond float64 `json:"rate"`
	FirstWaveSize    int     `json:"firstWave,omitempty"`
	// LeaderTerm is the leader election term of the controller that wrote the directive. A directive from a
	// later term takes precedence.
	LeaderTerm int64 `json:"term"`
}

// MoveTarget is a server that receives moved clients, in proportion to its weight.
type MoveTarget struct {
	Server  string `json:"server"`
	Address string `json:"address"`
	Weight  int    `json:"weight"`
}

// FailoverPause stops Rollcall from moving clients while it exists.
type FailoverPause struct {
	PausedBy string    `json:"by"`
	Reason   string    `json:"why,omitempty"`
	Since    time.Time `json:"since"`
	// RewriteID is set only if the pause was lost from etcd and a leader wrote it again. It is a random ID
	// that identifies that write.
	RewriteID string `json:"restored,omitempty"`
}

// PauseKey is the key of the single FailoverPause record in a WatchUpdate.
const PauseKey = "pause"
