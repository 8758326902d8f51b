package httpflow

import "time"

// flowSize is about the memory of a flow, with its entry in the map.
const flowSize = 512

// Budget is the memory that is left for the Tables that share it, in bytes. A connection that doesn't fit isn't
// followed, and so has no proof.
type Budget int

// Table follows the connections of one pod. It has no lock: the caller must guard all Tables that share a Budget with
// one lock.
type Table struct {
	flows  map[Key]*flow
	pod    Names
	budget *Budget
}

// NewTable returns an empty table.
func NewTable(pod Names, budget *Budget) *Table { return &Table{map[Key]*flow{}, pod, budget} }

// Add adds a segment that the pod has sent or received.
func (t *Table) Add(s Segment, now time.Time) {
	f := t.flows[s.Key]
	switch {
	case s.IsOutgoing && s.Flags&(FlagSYN|FlagACK) == FlagSYN|FlagACK:
		if f == nil || f.out.firstSeq != s.Seq+1 {
			t.begin(s, now)
		}
	case f == nil, s.Flags&FlagSYN != 0:
	case s.Flags&(FlagFIN|FlagRST) != 0:
		t.Forget(s.Key)
	case len(s.Data) > 0:
		before := f.size()
		ok := f.add(s, t.pod, now)
		*t.budget -= f.size() - before
		if !ok || *t.budget < 0 {
			t.Forget(s.Key)
		}
	}
}

// begin starts a flow at the server's SYN-ACK, which has the first sequence numbers of both sides.
func (t *Table) begin(s Segment, now time.Time) {
	t.Forget(s.Key)
	if *t.budget >= flowSize {
		*t.budget -= flowSize
		t.flows[s.Key] = &flow{in: stream{firstSeq: s.Ack}, out: stream{firstSeq: s.Seq + 1}, last: Boundary{Since: now}}
	}
}

// Boundary returns the last boundary of a connection, or false if the connection has no proof.
func (t *Table) Boundary(k Key) (Boundary, bool) {
	if f := t.flows[k]; f != nil {
		return f.boundary(), true
	}
	return Boundary{}, false
}

// Len returns the number of connections.
func (t *Table) Len() int { return len(t.flows) }

// Forget drops a connection.
func (t *Table) Forget(k Key) {
	if f := t.flows[k]; f != nil {
		*t.budget += f.size()
		delete(t.flows, k)
	}
}

// Keep drops all connections but the wanted ones.
func (t *Table) Keep(isWanted func(Key, Boundary) bool) {
	for k, f := range t.flows {
		if !isWanted(k, f.boundary()) {
			t.Forget(k)
		}
	}
}

func (f *flow) size() Budget { return Budget(flowSize + cap(f.in.partial) + cap(f.out.partial)) }
