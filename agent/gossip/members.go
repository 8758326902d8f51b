package gossip

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// State is whether a member of the gossip cluster is alive, lost or has left.
type State string

// The states of a member.
const (
	Alive State = "alive"
	Lost  State = "lost" // the member stopped answering
	Left  State = "left" // the member left gracefully
)

// Member is what gossip knows about an agent.
type Member struct {
	Node    string
	Address string // "ip:port"
	State   State
	Since   time.Time
	// Answered is the send time of the last memberlist probe that the agent answered in time, or zero if
	// there was none. If it is recent, callers can skip their own ping.
	Answered time.Time
}

// deadMemberTTL is how long the agent remembers a dead member that is no longer listed in the Kubernetes API.
const deadMemberTTL = 10 * time.Minute

// The metadata of a member begins with one of these markers. Later versions may append more bytes.
var (
	nodeMetadataRunning = []byte{1}
	nodeMetadataLeaving = []byte{2}
)

// memberTable stores the member states that memberlist reports. Memberlist holds locks while it calls these
// methods, so they must not block or call memberlist.
type memberTable struct {
	isLeaving atomic.Bool
	changed   chan struct{}

	mu            sync.Mutex
	membersByNode map[string]Member
}

var (
	_ memberlist.EventDelegate = (*memberTable)(nil)
	_ memberlist.Delegate      = (*memberTable)(nil)
	_ memberlist.PingDelegate  = (*memberTable)(nil)
)

func newMemberTable() *memberTable {
	return &memberTable{changed: make(chan struct{}, 1), membersByNode: map[string]Member{}}
}

func (m *memberTable) get(node string) (Member, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	member, ok := m.membersByNode[node]
	return member, ok
}

func (m *memberTable) countAlive(except string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := 0
	for node, member := range m.membersByNode {
		if member.State == Alive && node != except {
			n++
		}
	}
	return n
}

// pruneDeadMembers forgets members that have been dead for long and aren't among peers.
func (m *memberTable) pruneDeadMembers(peers []Peer) {
	wanted := make(map[string]bool, len(peers))
	for _, p := range peers {
		wanted[p.Node] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, member := range m.membersByNode {
		if member.State != Alive && !wanted[node] && time.Since(member.Since) > deadMemberTTL {
			delete(m.membersByNode, node)
		}
	}
}

func (m *memberTable) setState(n *memberlist.Node, s State) {
	member := Member{Node: n.Name, Address: n.Address(), State: s, Since: time.Now()}
	m.mu.Lock()
	old, known := m.membersByNode[n.Name]
	member.Answered = old.Answered
	if known && old.State == Left && s == Lost {
		member.State, member.Since = old.State, old.Since // the member left gracefully before it stopped answering
	}
	m.membersByNode[n.Name] = member
	m.mu.Unlock()
	if !known || old.State != member.State || old.Address != member.Address {
		m.signalChange()
	}
}

func (m *memberTable) signalChange() {
	timing.Wake(m.changed)
}

// NotifyJoin is called when a member is new or alive again.
func (m *memberTable) NotifyJoin(n *memberlist.Node) { m.setState(n, stateFromNodeMetadata(n)) }

// NotifyUpdate is called when the metadata of a member has changed.
func (m *memberTable) NotifyUpdate(n *memberlist.Node) { m.setState(n, stateFromNodeMetadata(n)) }

// NotifyLeave is called when a member has left or died.
func (m *memberTable) NotifyLeave(n *memberlist.Node) {
	s := Lost
	if stateFromNodeMetadata(n) == Left {
		s = Left
	}
	m.setState(n, s)
}

func stateFromNodeMetadata(n *memberlist.Node) State {
	if bytes.HasPrefix(n.Meta, nodeMetadataLeaving) {
		return Left
	}
	return Alive
}

// NotifyPingComplete is called when a member has answered a probe.
func (m *memberTable) NotifyPingComplete(n *memberlist.Node, took time.Duration, _ []byte) {
	sent := time.Now().Add(-took)
	m.mu.Lock()
	member, known := m.membersByNode[n.Name]
	if known {
		member.Answered = sent
		m.membersByNode[n.Name] = member
	}
	m.mu.Unlock()
	if known {
		m.signalChange()
	}
}

// AckPayload returns nil: answers carry no data.
func (m *memberTable) AckPayload() []byte { return nil }

// NodeMeta returns the metadata of this agent.
func (m *memberTable) NodeMeta(int) []byte {
	if m.isLeaving.Load() {
		return nodeMetadataLeaving
	}
	return nodeMetadataRunning
}

// NotifyMsg is never called, because agents send no messages of their own.
func (m *memberTable) NotifyMsg([]byte) {}

// GetBroadcasts returns nil, because agents send no messages of their own.
func (m *memberTable) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns nil: agents exchange only the state of the members, which memberlist adds.
func (m *memberTable) LocalState(bool) []byte { return nil }

// MergeRemoteState has nothing to merge.
func (m *memberTable) MergeRemoteState([]byte, bool) {}
