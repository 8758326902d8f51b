package client

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxOfflineEntries is how many offline clients a watchCache remembers, to recognize repeated changes.
const maxOfflineEntries = 4096

// Change is the new state of one client, reported by Watch.
type Change struct {
	// Client is the ID of the client. A Change with an empty Client marks the end of the list of
	// all online clients. After a connection to another server, Watch reports only what has
	// changed, and then such a Change again. A Watch of a single client has no such Change: its
	// first Change has the state.
	Client string
	// Online is true if the client is online.
	Online bool
	// Revision grows with each change, across all clients of an installation. Storage can use it as
	// a fencing token. In a Change without a Client, it is the revision of the complete list.
	Revision int64
	// Server is the current or last server of the client, "namespace/pod".
	Server string
	// Since is when the client went online or offline. LastSeen is the time of the last heartbeat
	// of an offline client. Both are times of the servers, and zero if unknown.
	Since, LastSeen time.Time
	// Interval is the time between two heartbeats. Zero: unknown.
	Interval   time.Duration
	Attributes map[string]string
	// Will is the Config.Will of a client that went offline without Close.
	Will []byte
}

// watchCache remembers the clients that a Watch has reported, so that each change is reported only once,
// although servers can send it several times.
type watchCache struct {
	lastChanges  map[string]Change // by client ID
	offlineCount int               // offline clients in lastChanges
	// listedClients are the clients in the list that the server is sending now. It is nil between lists.
	listedClients map[string]bool
	// listRevision is the revision of the server's last complete list, or 0 if there is none yet.
	listRevision int64
}

func newWatchCache() *watchCache { return &watchCache{lastChanges: map[string]Change{}} }

// beginList prepares for a new list from a server.
func (w *watchCache) beginList() { w.listedClients, w.listRevision = map[string]bool{}, 0 }

// initialChanges returns the Changes for a new watcher: one for each online client, and one without a Client
// if the list is complete. For a single client it returns the client's state, even if that is
// offline.
func (w *watchCache) initialChanges(isSingleClient bool) []Change {
	var out []Change
	for _, k := range w.lastChanges {
		if k.Online || isSingleClient {
			out = append(out, k)
		}
	}
	if w.listRevision != 0 {
		out = append(out, Change{Revision: w.listRevision})
	}
	return out
}

// apply records a message about a client, and returns the changes that weren't reported yet. A retained
// message is part of the server's list of online clients. Its revision can be lower than the known one if the
// store was restored from a backup.
func (w *watchCache) apply(client string, s wire.PresenceState, retained bool) []Change {
	if s.State == wire.StateCurrent {
		return w.finishList(s)
	}
	if s.State != wire.StateOnline && s.State != wire.StateOffline {
		return nil // an unknown state, from a newer version of Rollcall
	}
	if retained {
		if w.listedClients == nil { // servers resend the list after missed updates, and for a new watcher
			w.listedClients = map[string]bool{}
		}
		w.listedClients[client] = true
	}
	c := newChange(client, s)
	if k, ok := w.lastChanges[client]; ok {
		same := c.Online == k.Online && (c.Revision == k.Revision || !c.Online && retained)
		if same || !retained && c.Revision <= k.Revision {
			return nil
		}
	}
	if !retained && w.listRevision != 0 {
		w.listRevision = max(w.listRevision, c.Revision)
	}
	w.store(c)
	return []Change{c}
}

// finishList handles the end of the server's list of online clients. Known clients that weren't in the list
// have gone offline.
func (w *watchCache) finishList(s wire.PresenceState) []Change {
	var out []Change
	for client, k := range w.lastChanges {
		if k.Online && !w.listedClients[client] {
			gone := Change{Client: client, Revision: s.Revision}
			out = append(out, gone)
			w.store(gone)
		}
	}
	w.listedClients, w.listRevision = nil, s.Revision
	return append(out, Change{Revision: s.Revision})
}

func (w *watchCache) store(c Change) {
	if previous, ok := w.lastChanges[c.Client]; ok && !previous.Online {
		w.offlineCount--
	}
	if !c.Online {
		if w.offlineCount++; w.offlineCount > maxOfflineEntries {
			for client, other := range w.lastChanges {
				if !other.Online {
					delete(w.lastChanges, client)
				}
			}
			w.offlineCount = 1
		}
	}
	w.lastChanges[c.Client] = c
}

func newChange(client string, s wire.PresenceState) Change {
	return Change{
		Client: client, Online: s.State == wire.StateOnline, Revision: s.Revision, Server: s.Server,
		Since: timeFromMillis(s.Since), LastSeen: timeFromMillis(s.LastSeen),
		Interval: time.Duration(s.Interval) * time.Millisecond, Attributes: s.Attributes, Will: s.Will,
	}
}

// timeFromMillis converts Unix milliseconds. 0 becomes the zero time.
func timeFromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}
