package httpflow

import "time"

// flowSize is about the memory of a flow, with its entry in the map.
const flowSize = 768

// Budget is the memory that is left for the Tables that share it, in bytes. A connection that doesn't fit isn't
// followed, and so has no proof.
type Budget int

// Table follows the connections of one pod. It has no lock: the caller must guard all Tables that share a Budget with
// one lock.
type Table struct {
	flows   map[Key]*flow
	endless map[Key]endlessSession
	callers callers
	budget  *Budget
	history history
}

// NewTable returns an empty table.
func NewTable(budget *Budget) *Table {
	return &Table{flows: map[Key]*flow{}, endless: map[Key]endlessSession{}, callers: callers{}, budget: budget}
}

// Add adds a segment that the pod has sent or received.
func (t *Table) Add(s Segment, now time.Time) {
	f := t.flows[s.Key]
	switch {
	case s.IsOutgoing && s.Flags&(FlagSYN|FlagACK) == FlagSYN|FlagACK:
		if f == nil || f.out.firstSeq != s.Seq+1 {
			t.begin(s, now)
		}
	case f == nil && s.Flags&(FlagFIN|FlagRST) != 0:
		t.forgetEndlessSession(s.Key)
	case f == nil, s.Flags&FlagSYN != 0:
	case s.Flags&FlagRST != 0:
		t.abandon(s.Key, now)
	case len(s.Data) > 0 && !t.addData(f, s, now):
		t.abandon(s.Key, now)
		if s.Flags&FlagFIN == 0 {
			t.keepEndlessSession(s.Key, f)
		}
	case s.IsOutgoing && s.Flags&FlagFIN != 0:
		t.abandon(s.Key, now)
	case s.Flags&FlagFIN != 0, f.hasClientLeft:
		// A hung application keeps its socket, which shows whether it has read the request.
		f.hasClientLeft = true
		if len(f.unanswered) == 0 {
			t.Forget(s.Key)
		}
	}
}

// addData returns false if the proof is lost.
func (t *Table) addData(f *flow, s Segment, now time.Time) bool {
	before := f.size()
	ok := f.add(s, &t.history, t.callers, now)
	*t.budget -= f.size() - before
	return ok && *t.budget >= 0
}

// abandon drops a connection, and remembers its unanswered requests. Their clients may repeat them on another one.
func (t *Table) abandon(k Key, now time.Time) {
	if f := t.flows[k]; f != nil {
		for _, r := range f.unanswered {
			t.history.noteAbandoned(r, f.last.Since, now)
		}
	}
	t.Forget(k)
}

// begin starts a flow at the application's SYN-ACK, which has the first sequence numbers of both sides.
func (t *Table) begin(s Segment, now time.Time) {
	t.abandon(s.Key, now)
	if *t.budget >= flowSize {
		*t.budget -= flowSize
		t.flows[s.Key] = newFlow(s.Ack, s.Seq+1, now)
	}
}

// Boundary returns the last boundary of a connection, or false if the connection has no proof.
func (t *Table) Boundary(k Key) (Boundary, bool) {
	if f := t.flows[k]; f != nil && !f.hasClientLeft {
		return f.boundary(), true
	}
	return Boundary{}, false
}

// Len returns the number of connections.
func (t *Table) Len() int { return len(t.flows) + len(t.endless) }

// Forget drops a connection. Its unanswered requests become no Suspects.
func (t *Table) Forget(k Key) {
	t.forgetEndlessSession(k)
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
	for k, s := range t.endless {
		if !isWanted(k, Boundary{Since: s.since}) {
			t.Forget(k)
		}
	}
}

func (f *flow) size() Budget { return Budget(flowSize + cap(f.in.partial) + cap(f.out.partial)) }
