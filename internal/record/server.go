package record

import "time"

// Server is the etcd record of a heartbeat server. etcd deletes it when the server's lease expires, ServerTTL
// after the last renewal. Its key contains the server's "namespace/pod".
type Server struct {
	// Incarnation names one run of the process. It consists of the pod's UID and the start time.
	Incarnation string `json:"incarnation"`
	// Address is the host:port at which clients reach this particular server.
	Address string `json:"address"`
	// HTTPAddress is the server's address for heartbeats by HTTP. Empty: the server doesn't accept them.
	HTTPAddress string `json:"beats,omitempty"`
	// WebSocketAddress is the server's address for MQTT clients that use a web socket. Empty: unknown.
	WebSocketAddress string `json:"webSocket,omitempty"`
	Zone             string `json:"zone,omitempty"`
	Node             string `json:"node,omitempty"`
	// Capacity is the number of sessions for which the server is sized.
	Capacity int `json:"capacity"`
	// Sessions counts live sessions by Presence ("namespace/name"). Probes and agents don't count.
	Sessions map[string]int `json:"sessions,omitempty"`
	// LateSessions counts the sessions that have missed a heartbeat, by Presence.
	LateSessions map[string]int `json:"late,omitempty"`
	// QueueDelayMillis is the longest time that work waited in the server's queues during the last
	// second. It is in milliseconds and rounded down to a power of two.
	QueueDelayMillis int `json:"queueDelay,omitempty"`
	// Takeovers counts the sessions that this server has taken over from other servers, or from an earlier
	// run of itself. The key is the incarnation (the run of a server's process) that held the sessions
	// before. Only the 64 most recent keys are kept.
	Takeovers map[string]TakeoverCounts `json:"takeovers,omitempty"`
	// Drain is the progress of the current directive. nil: there is none.
	Drain *DrainProgress `json:"drain,omitempty"`
	// ShuttingDown means that the server accepts no new clients, because its process is about to end.
	ShuttingDown bool `json:"leaving,omitempty"`
	// CatchingUpWithEtcd means that the server stalled or was cut off, and is still reading what changed
	// in etcd since then. It can't record new clients yet, so none are sent there.
	CatchingUpWithEtcd bool `json:"behind,omitempty"`
	// NewClientsWait means that TLS handshakes wait long for a processor, or that writes of sessions fail. A
	// client that has left another server may be here without a record. QueueDelayMillis doesn't show this.
	NewClientsWait bool `json:"newClientsWait,omitempty"`
	// EndedSessions counts the clients that went offline on this server since it started, whether they
	// disconnected or fell silent. Agents don't count.
	EndedSessions int `json:"ended,omitempty"`
	// AdvisedHeartbeatIntervals holds the longest heartbeat interval that idle connections survive, according
	// to clients' reports. The values are in milliseconds, and keyed by Presence and then by kind of network.
	AdvisedHeartbeatIntervals map[string]map[string]int64 `json:"advised,omitempty"`
	// ObserverBootTime is the BootTime in this server's reports about other servers. It is 0 if this server
	// can't act as a fallback observer.
	ObserverBootTime int64 `json:"observes,omitempty"`
	// DuplicateClientIDs lists at most 16 client IDs that several devices use at the same time.
	DuplicateClientIDs []DuplicateClientID `json:"duplicates,omitempty"`
}

// TotalSessions returns the number of live sessions of all Presences.
func (s Server) TotalSessions() int {
	n := 0
	for _, c := range s.Sessions {
		n += c
	}
	return n
}

// DuplicateClientID is a client ID that several devices use at the same time. They keep taking the
// session from each other.
type DuplicateClientID struct {
	Presence string `json:"presence"` // "namespace/name"
	Client   string `json:"client"`
	// Addresses are the host:port addresses from which the devices most recently connected to this server.
	Addresses []string `json:"addresses"`
	// Since is when the conflict started, by the server's clock.
	Since time.Time `json:"since"`
}

// TakeoverCounts counts the sessions that a server has taken over from one other server process, by the
// reason why the clients left that process.
type TakeoverCounts struct {
	Redirected     int `json:"directive,omitempty"` // the previous server redirected the client
	TimedOut       int `json:"late,omitempty"`      // the previous server answered too late
	ConnectionLost int `json:"broken,omitempty"`    // the connection broke, perhaps in the client's own network
	Severed        int `json:"severed,omitempty"`   // the kernel closed the connection, or the client gave no reason
}

// ClientInitiated counts the clients that left on their own.
func (t TakeoverCounts) ClientInitiated() int { return t.TimedOut + t.ConnectionLost }

// Total returns the sum of all counts.
func (t TakeoverCounts) Total() int { return t.Redirected + t.TimedOut + t.ConnectionLost + t.Severed }

// Plus returns the sum of t and o, count by count.
func (t TakeoverCounts) Plus(o TakeoverCounts) TakeoverCounts {
	return t.combine(o, func(a, b int) int { return a + b })
}

// IncreaseSince returns by how much each count has grown since an earlier value. A count that shrank
// gives 0.
func (t TakeoverCounts) IncreaseSince(earlier TakeoverCounts) TakeoverCounts {
	return t.combine(earlier, func(a, b int) int { return max(0, a-b) })
}

func (t TakeoverCounts) combine(o TakeoverCounts, f func(a, b int) int) TakeoverCounts {
	return TakeoverCounts{
		Redirected: f(t.Redirected, o.Redirected), TimedOut: f(t.TimedOut, o.TimedOut),
		ConnectionLost: f(t.ConnectionLost, o.ConnectionLost), Severed: f(t.Severed, o.Severed),
	}
}

// DrainProgress shows how far a server has got with moving its clients for a Directive.
type DrainProgress struct {
	Failover string `json:"failover"`
	// RedirectedClients counts the clients that the server has asked to leave.
	RedirectedClients int  `json:"told"`
	Done              bool `json:"done,omitempty"`
}

// ServerInstance identifies one run of a server's process.
type ServerInstance struct {
	Server      string `json:"Server"`
	Incarnation string `json:"Incarnation"`
}
