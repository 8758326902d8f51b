package record

import "time"

// Directive tells one incarnation of a server to move clients. It applies until it is deleted.
type Directive struct {
	Failover    string `json:"failover"` // "namespace/name"; empty if Refuse is set
	Incarnation string `json:"incarnation"`
	// Drain moves all clients, and the server accepts no new ones. Otherwise the server moves
	// Count clients and still accepts new ones, unless Refuse is set.
	Drain bool `json:"drain,omitempty"`
	// Refuse makes the server reject new clients and keep the present ones. Rejected clients
	// come back after RetryAfter to 2 × RetryAfter milliseconds.
	Refuse     bool     `json:"refuse,omitempty"`
	RetryAfter int      `json:"retryAfter,omitempty"`
	Count      int      `json:"count,omitempty"`
	Targets    []Target `json:"targets"`
	// FirstWave is how many clients are moved at once. The others follow at Rate per second.
	Rate      float64 `json:"rate"`
	FirstWave int     `json:"firstWave,omitempty"`
	// Term of the leader that wrote the directive. A later term wins.
	Term int64 `json:"term"`
}

// Target is a server that receives moved clients, in proportion to its weight.
type Target struct {
	Server  string `json:"server"`
	Address string `json:"address"`
	Weight  int    `json:"weight"`
}

// Pause stops Rollcall from moving clients while it exists.
type Pause struct {
	By    string    `json:"by"`
	Why   string    `json:"why,omitempty"`
	Since time.Time `json:"since"`
	// Restored is empty, unless etcd lost this pause and a leader wrote it again. Then it is a random name
	// for that write.
	Restored string `json:"restored,omitempty"`
}

// PauseKey is the only key in an Update of the Pause.
const PauseKey = "pause"
