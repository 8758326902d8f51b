package record

import "time"

// Directive orders one incarnation of a server to move clients. It applies until it is deleted.
type Directive struct {
	Failover    string `json:"failover"` // "namespace/name"; empty if RefuseNewClients is set
	Incarnation string `json:"incarnation"`
	// Drain moves all clients, and the server accepts no new ones. Otherwise the server moves MoveCount
	// clients and still accepts new ones, unless RefuseNewClients is set.
	Drain bool `json:"drain,omitempty"`
	// RefuseNewClients makes the server reject new clients and keep the present ones. Rejected clients
	// come back after RetryAfter to 2 × RetryAfter milliseconds.
	RefuseNewClients bool         `json:"refuse,omitempty"`
	RetryAfter       int          `json:"retryAfter,omitempty"`
	MoveCount        int          `json:"count,omitempty"`
	Targets          []MoveTarget `json:"targets"`
	// FirstWaveSize is how many clients are moved at once. The others follow at Rate per second.
	Rate          float64 `json:"rate"`
	FirstWaveSize int     `json:"firstWave,omitempty"`
	// Term of the leader that wrote the directive. A later term wins.
	Term int64 `json:"term"`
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
	// RestoreID is empty, unless etcd lost this pause and a leader wrote it again. Then it is a random ID of
	// that write.
	RestoreID string `json:"restored,omitempty"`
}

// PauseKey is the only key in a WatchUpdate of the FailoverPause.
const PauseKey = "pause"
