package store

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Server is the record of a heartbeat server. It ends with the server's lease, after ServerTTL.
// Its key contains the server's "namespace/pod".
type Server struct {
	// Incarnation names one run of the process. It consists of the pod's UID and the start time.
	Incarnation string `json:"incarnation"`
	// Address (host:port) leads clients to exactly this server.
	Address string `json:"address"`
	// Beats is its address for heartbeats by HTTP. Empty: it doesn't accept them.
	Beats string `json:"beats,omitempty"`
	// WebSocket is its address for MQTT over WebSocket. Empty: unknown.
	WebSocket string `json:"webSocket,omitempty"`
	Zone      string `json:"zone,omitempty"`
	Node      string `json:"node,omitempty"`
	// Capacity is the number of sessions for which the server is sized.
	Capacity int `json:"capacity"`
	// Sessions counts live sessions by Presence ("namespace/name"). Probes and agents don't count.
	Sessions map[string]int `json:"sessions,omitempty"`
	// Late counts the sessions that have missed a heartbeat, by Presence.
	Late map[string]int `json:"late,omitempty"`
	// QueueDelay is the longest time that work waited in the server's queues during the last
	// second. It is in milliseconds and rounded down to a power of two.
	QueueDelay int `json:"queueDelay,omitempty"`
	// Takeovers counts the sessions that came from another server or an earlier run of this one,
	// by the incarnation that they came from. It covers the 64 most recent origins since the start.
	Takeovers map[string]Takeovers `json:"takeovers,omitempty"`
	// Drain is the progress of the current directive. nil: there is none.
	Drain *DrainProgress `json:"drain,omitempty"`
	// Leaving means that the server is shutting down and accepts no new clients.
	Leaving bool `json:"leaving,omitempty"`
	// Behind means that the server was suspended or cut off, and is still reading what changed
	// in etcd since then. It can't record new clients yet, so none are sent there.
	Behind bool `json:"behind,omitempty"`
	// Ended counts the clients that went offline on this server since it started, whether they
	// disconnected or fell silent. Agents don't count.
	Ended int `json:"ended,omitempty"`
	// Advised is the longest heartbeat interval that connections survive, in milliseconds, by
	// Presence and kind of network. Clients report it.
	Advised map[string]map[string]int64 `json:"advised,omitempty"`
	// Observes is the server's Boot in its reports about other servers. 0: it can't observe.
	Observes int64 `json:"observes,omitempty"`
	// Duplicates lists at most 16 client IDs that several devices use at the same time.
	Duplicates []Duplicate `json:"duplicates,omitempty"`
}

// Total returns the number of live sessions of all Presences.
func (s Server) Total() int {
	n := 0
	for _, c := range s.Sessions {
		n += c
	}
	return n
}

// Duplicate is a client ID that several devices use at the same time. They keep taking the
// session from each other.
type Duplicate struct {
	Presence string `json:"presence"` // "namespace/name"
	Client   string `json:"client"`
	// Addresses (host:port) from which the devices connected to this server most recently.
	Addresses []string `json:"addresses"`
	// Since is when it started, by the server's clock.
	Since time.Time `json:"since"`
}

// Takeovers counts the sessions that came from one incarnation, by the reason why the clients
// left it.
type Takeovers struct {
	Directive int `json:"directive,omitempty"` // the server told them to
	Late      int `json:"late,omitempty"`      // the server answered late
	Broken    int `json:"broken,omitempty"`    // the connection broke, perhaps in the client's own network
	Severed   int `json:"severed,omitempty"`   // the kernel closed the connection, or the client gave no reason
}

// OwnTimeout counts the clients that left on their own.
func (t Takeovers) OwnTimeout() int { return t.Late + t.Broken }

// Total counts all of them.
func (t Takeovers) Total() int { return t.Directive + t.Late + t.Broken + t.Severed }

// Plus adds the counts.
func (t Takeovers) Plus(o Takeovers) Takeovers {
	return t.each(o, func(a, b int) int { return a + b })
}

// Since returns by how much each count has grown since an earlier value. A count that shrank
// gives 0.
func (t Takeovers) Since(earlier Takeovers) Takeovers {
	return t.each(earlier, func(a, b int) int { return max(0, a-b) })
}

func (t Takeovers) each(o Takeovers, f func(a, b int) int) Takeovers {
	return Takeovers{
		Directive: f(t.Directive, o.Directive), Late: f(t.Late, o.Late),
		Broken: f(t.Broken, o.Broken), Severed: f(t.Severed, o.Severed),
	}
}

// DrainProgress is how far a server has carried out its directive.
type DrainProgress struct {
	Failover string `json:"failover"`
	// Told counts the clients that the server told to leave.
	Told int  `json:"told"`
	Done bool `json:"done,omitempty"`
}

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

// Observation is the latest report of one observer about one server. Its key contains both.
type Observation struct {
	wire.Observation `snapshot:"Observation"`
	Node             string `json:"node"`
	Zone             string `json:"zone,omitempty"`
	Boot             int64  `json:"boot"`
	Seq              int64  `json:"seq"`
	Health           int    `json:"health,omitempty"`
}

// Suspicion is the latest report of one agent about another node. Its key contains both.
type Suspicion struct {
	wire.Suspicion `snapshot:"Suspicion"`
	Zone           string `json:"zone,omitempty"`
	Boot           int64  `json:"boot"`
	Seq            int64  `json:"seq"`
	Health         int    `json:"health,omitempty"`
}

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
