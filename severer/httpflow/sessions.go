package httpflow

import (
	"time"

	"github.com/rollcall-dev/rollcall/severer/session"
)

// endlessSessionSize is about the memory of an endlessSession, with its entry in the map.
const endlessSessionSize = 192

// endlessSession is what remains of a flow whose last answer lasts as long as the connection, as that of a WebSocket
// does. The connection has no proof any more.
type endlessSession struct {
	kind        session.Kind
	isForwarded bool
	since       time.Time
}

// Session returns the kind of session that a connection has. A WebSocket counts from its request on.
func (t *Table) Session(k Key) session.Kind {
	f := t.flows[k]
	switch {
	case f == nil:
		return t.endless[k].kind
	case len(f.unanswered) == 1 && f.unanswered[0].OpensWebSocket && !f.unanswered[0].MayWrite:
		return session.WebSocket
	case f.boundary().IsAnswering:
		return f.answer.Session
	}
	return session.None
}

// IsForwarded returns Request.IsForwarded for the latest request of a connection.
func (t *Table) IsForwarded(k Key) bool {
	if b, hasProof := t.Boundary(k); hasProof {
		return b.IsForwarded
	}
	return t.endless[k].isForwarded
}

// keepEndlessSession remembers the session of a flow that has just lost its proof.
func (t *Table) keepEndlessSession(k Key, f *flow) {
	if f.answer.Session != session.None && f.answer.BodyLength == UntilClose && *t.budget >= endlessSessionSize {
		*t.budget -= endlessSessionSize
		t.endless[k] = endlessSession{f.answer.Session, f.last.IsForwarded, f.last.Since}
	}
}

func (t *Table) forgetEndlessSession(k Key) {
	if _, exists := t.endless[k]; exists {
		*t.budget += endlessSessionSize
		delete(t.endless, k)
	}
}
