package recorder

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// simulation models etcd, some servers and some clients. Responses, watches, packets and whole processes may
// be delayed for any time.
type simulation struct {
	*rapid.T
	rev                   int64
	records               map[string]storedRecord
	events                []store.KeyedSession
	incarnationByRevision map[int64]string // the server process that wrote each revision
	servers               []*simServer
	clients               []*simClient
	delayedWrites         []func() // writes without an answer, which may still be applied
	interleaveDepth       int      // nested calls of interleaveEvents
	faultsDisabled        bool
}

type storedRecord struct {
	record.Session
	rev int64
}

// simClient is a client. From its own point of view, it is connected to one server at a time.
type simClient struct {
	name string
	conn *simConn
}

// simConn is a connection from a simClient to a simServer.
type simConn struct {
	client        *simClient
	server        *simServer
	unreadPackets []string
	drainedAtGap  uint32 // the server's gap count when it last read all packets, plus 1
	arrival       uint64 // the arrival number of the session; 0: the connection has no session
}

// simServer is a Recorder with a simple table of sessions. It also implements the Recorder's Store.
type simServer struct {
	sim             *simulation
	name            string
	recorder        *Recorder
	knownRevision   int64
	deliveredEvents int
	gaps            uint32
	isStalled       bool
	conns           []*simConn
	sessions        map[string]*simSession
	arrivalCount    uint64
	// proofByClient is the highest revision that was known at a trusted packet since the last gap.
	proofByClient map[string]int64
}

type simSession struct {
	arrival         uint64
	proof           int64 // the known revision when CONNECT was read
	conn            *simConn
	forwardsPackets bool
}

func sessionKey(name string) record.SessionKey {
	return record.SessionKey{Namespace: "im", Presence: "phone", Client: name}
}

func newSimulation(t *rapid.T) *simulation {
	w := &simulation{T: t, rev: 10, records: map[string]storedRecord{}, incarnationByRevision: map[int64]string{}}
	for i := range rapid.IntRange(2, 3).Draw(t, "hosts") {
		h := &simServer{sim: w, name: fmt.Sprint("server-", i), knownRevision: w.rev, sessions: map[string]*simSession{}, proofByClient: map[string]int64{}}
		r, err := New(Config{
			Server: "ns/" + h.name, Incarnation: h.name + ".1", Store: h, GapCount: func() uint32 { return h.gaps },
			SetPacketForwarding: func(k record.SessionKey, on bool) {
				if s := h.sessions[k.Client]; s != nil {
					s.forwardsPackets = on
				}
			},
			OnSessionLost: func(k record.SessionKey, arrival uint64, reason LossReason) {
				if s := h.sessions[k.Client]; s != nil && s.arrival == arrival {
					if latest := w.records[k.Client].rev; reason != LossUnproven && latest > 0 && s.proof >= latest {
						t.Fatalf("%s gave up %s, whose proof is for revision %d, though the latest is %d", h.name, k.Client, s.proof, latest)
					}
					delete(h.sessions, k.Client)
				}
			},
			Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		h.recorder = r
		w.servers = append(w.servers, h)
	}
	for i := range rapid.IntRange(1, 2).Draw(t, "clients") {
		w.clients = append(w.clients, &simClient{name: fmt.Sprint("c", i)})
	}
	return w
}

// commitWrite stores a write that etcd has accepted, and adds its watch event.
func (w *simulation) commitWrite(name string, s *record.Session) {
	w.rev++
	e := store.KeyedSession{Key: sessionKey(name), Revision: w.rev}
	if s == nil {
		delete(w.records, name)
	} else {
		c := *s
		w.incarnationByRevision[w.rev] = c.Incarnation
		w.records[name] = storedRecord{c, w.rev}
		e.Session = &c
	}
	w.events = append(w.events, e)
}

// applyWrite writes a session like etcd, and checks that the write is allowed.
func (h *simServer) applyWrite(sw store.SessionWrite) store.SessionResult {
	w, name := h.sim, sw.Key.Client
	now, exists := w.records[name]
	if now.rev != sw.Revision {
		if !exists {
			return store.SessionResult{ResponseRevision: w.rev}
		}
		c := now.Session
		return store.SessionResult{Revision: now.rev, ResponseRevision: w.rev, CurrentSession: &c}
	}
	if sw.Session.Offline && (!exists || now.Incarnation != h.recorder.cfg.Incarnation || now.Offline) {
		w.Fatalf("%s wrote %s offline over the record of another server, %+v", h.name, name, now)
	}
	w.commitWrite(name, &sw.Session)
	return store.SessionResult{Written: true, Revision: w.rev, ResponseRevision: w.rev}
}

func (h *simServer) WriteSessions(_ context.Context, writes []store.SessionWrite) ([]store.SessionResult, error) {
	w := h.sim
	for _, sw := range writes {
		own := w.incarnationByRevision[sw.Revision] == h.recorder.cfg.Incarnation
		if need := max(1, sw.Revision); !sw.Session.Offline && h.proofByClient[sw.Key.Client] < need && !own {
			w.Fatalf("%s writes %s online over revision %d, with a proof for %d only", h.name, sw.Key.Client, sw.Revision, h.proofByClient[sw.Key.Client])
		}
		if !sw.Session.Offline && h.proofByClient[sw.Key.Client] == 0 {
			w.Fatalf("%s writes %s online without a packet since the server stalled", h.name, sw.Key.Client)
		}
	}
	w.interleaveEvents()
	outcome := "answered"
	if !w.faultsDisabled {
		outcome = rapid.SampledFrom([]string{"answered", "answered", "answered", "refused", "lost", "lost before", "late"}).Draw(w.T, "outcome")
	}
	var results []store.SessionResult
	apply := func() {
		for _, sw := range writes {
			results = append(results, h.applyWrite(sw))
		}
	}
	switch outcome {
	case "refused":
		return nil, errors.New("no connection")
	case "lost":
		apply()
		return nil, store.ErrUnknownOutcome
	case "late":
		w.delayedWrites = append(w.delayedWrites, apply)
		return nil, store.ErrUnknownOutcome
	case "lost before":
		return nil, store.ErrUnknownOutcome
	}
	apply()
	answered := w.rev
	w.interleaveEvents()
	h.knownRevision = max(h.knownRevision, answered)
	return results, nil
}

func (h *simServer) ReadSessions(_ context.Context, keys []record.SessionKey) ([]store.SessionResult, error) {
	h.sim.interleaveEvents()
	results := make([]store.SessionResult, len(keys))
	asOf := h.sim.rev
	for i, k := range keys {
		results[i] = store.SessionResult{ResponseRevision: asOf}
		if r, ok := h.sim.records[k.Client]; ok {
			c := r.Session
			results[i].Revision, results[i].CurrentSession = r.rev, &c
		}
	}
	h.sim.interleaveEvents()
	h.knownRevision = max(h.knownRevision, asOf)
	return results, nil
}

func (h *simServer) Revision() int64                              { return h.knownRevision }
func (h *simServer) DataLossCount() uint32                        { return 0 }
func (h *simServer) FetchRevision(context.Context) (int64, error) { return h.sim.rev, nil }
func (h *simServer) UnavailableFor(time.Time) time.Duration       { return 0 }
func (h *simServer) RequestWatchProgress(context.Context) error   { return nil }
func (h *simServer) NewLeaseBucket(context.Context, string, string) (store.Bucket, error) {
	return store.Bucket{ID: 1}, nil
}
func (h *simServer) ListServerSessions(_ context.Context, _, incarnation string) iter.Seq2[store.KeyedSession, error] {
	return func(yield func(store.KeyedSession, error) bool) {
		for _, c := range h.sim.clients {
			r, ok := h.sim.records[c.name]
			if ok && !r.Offline && r.Incarnation == incarnation && !yield(store.KeyedSession{Key: sessionKey(c.name), Session: &r.Session, Revision: r.rev}, nil) {
				return
			}
		}
	}
}
func (h *simServer) WatchSessions(context.Context, int64) (<-chan store.SessionEvents, error) {
	return nil, errors.New("the world tells the watch itself")
}

// interleaveEvents runs random events while a server waits for a response.
func (w *simulation) interleaveEvents() {
	if w.faultsDisabled || w.interleaveDepth > 1 {
		return
	}
	w.interleaveDepth++
	defer func() { w.interleaveDepth-- }()
	for range rapid.IntRange(0, 2).Draw(w.T, "meanwhile") {
		w.runEvent(rapid.SampledFrom(eventKinds).Draw(w.T, "what"))
	}
}

var eventKinds = []string{"connect", "connect", "ping", "ping", "leave", "read", "read", "read", "learn", "watch", "watch", "expire", "stop", "wake", "wake", "late", "doubt", "vanish", "dismiss", "work", "work"}

func (w *simulation) randomServer() *simServer {
	return w.servers[rapid.IntRange(0, len(w.servers)-1).Draw(w.T, "host")]
}

func (w *simulation) runEvent(what string) {
	h := w.randomServer()
	c := w.clients[rapid.IntRange(0, len(w.clients)-1).Draw(w.T, "client")]
	switch what {
	case "connect":
		c.connect(h)
	case "ping":
		c.send("ping")
	case "leave":
		c.send("leave")
		c.conn = nil
	case "read":
		h.readPackets()
	case "learn":
		if !h.isStalled {
			h.knownRevision = rapid.Int64Range(h.knownRevision, w.rev).Draw(w.T, "known")
		}
	case "watch":
		h.deliverEvents(rapid.IntRange(1, 5).Draw(w.T, "events"))
	case "expire":
		h.expireSessions()
	case "stop":
		h.isStalled = true
	case "wake":
		h.resume()
	case "late":
		if len(w.delayedWrites) > 0 {
			w.delayedWrites[0]()
			w.delayedWrites = w.delayedWrites[1:]
		}
	case "doubt": // the watch may have missed changes
		if !h.isStalled {
			h.deliveredEvents, h.knownRevision = len(w.events), w.rev
			h.recorder.resync(w.Context(), 0)
		}
	case "work":
		h.runRecorder()
	case "dismiss":
		if !h.isStalled {
			h.recorder.disconnectUnconfirmedClients(time.Now().Add(clientPacketTimeout))
		}
	case "vanish": // the lease of a bucket has ended
		if _, ok := w.records[c.name]; ok {
			w.commitWrite(c.name, nil)
		}
	}
}

func (c *simClient) connect(h *simServer) {
	c.conn = &simConn{client: c, server: h, unreadPackets: []string{"connect"}}
	if h.gaps == 0 {
		c.conn.drainedAtGap = 1
	}
	h.conns = append(h.conns, c.conn)
}

func (c *simClient) send(what string) {
	if c.conn != nil {
		c.conn.unreadPackets = append(c.conn.unreadPackets, what)
	}
}

// readPackets reads everything that has arrived on the server's connections.
func (h *simServer) readPackets() {
	if h.isStalled {
		return
	}
	for _, c := range h.conns {
		for _, what := range c.unreadPackets {
			h.handlePacket(c, what)
		}
		c.unreadPackets, c.drainedAtGap = nil, h.gaps+1
	}
	// The end of a connection is noticed after everything was read.
	open := h.conns[:0]
	for _, c := range h.conns {
		if c.client.conn == c {
			open = append(open, c)
		} else if s := h.sessions[c.client.name]; s != nil && s.conn == c {
			s.conn = nil
		}
	}
	h.conns = open
}

func (h *simServer) handlePacket(c *simConn, what string) {
	name := c.client.name
	proof := int64(0)
	if c.drainedAtGap == h.gaps+1 {
		proof = h.knownRevision
		h.proofByClient[name] = max(h.proofByClient[name], proof)
	}
	s := h.sessions[name]
	switch {
	case what == "connect":
		h.arrivalCount++
		c.arrival = h.arrivalCount
		h.sessions[name] = &simSession{arrival: c.arrival, proof: proof, conn: c}
		h.recorder.RecordOnline(ConnectEvent{
			Key: sessionKey(name), ArrivalNumber: c.arrival, ProvenRevision: proof, GapCount: h.gaps,
			Session: record.Session{Principal: "p", HeartbeatIntervalMillis: int64(10_000 * (1 + c.arrival%2))},
		})
	case s == nil || s.conn != c: // the session has ended, or has another connection
	case what == "leave":
		delete(h.sessions, name)
		h.recorder.RecordOffline(sessionKey(name), s.arrival, time.Now(), time.Now())
	case s.forwardsPackets:
		h.recorder.ObservePacket(sessionKey(name), proof, h.gaps)
	}
}

// expireSessions ends sessions whose client is connected elsewhere.
func (h *simServer) expireSessions() {
	if h.isStalled {
		return
	}
	for _, c := range h.sim.clients {
		if s := h.sessions[c.name]; s != nil && (s.conn == nil || s.conn != c.conn) {
			delete(h.sessions, c.name)
			h.recorder.RecordOffline(sessionKey(c.name), s.arrival, time.Now(), time.Now())
		}
	}
}

func (h *simServer) deliverEvents(n int) {
	if h.isStalled {
		return
	}
	for ; n > 0 && h.deliveredEvents < len(h.sim.events); n-- {
		e := h.sim.events[h.deliveredEvents]
		h.deliveredEvents++
		h.knownRevision = max(h.knownRevision, e.Revision)
		h.recorder.handleRecordChange(e)
	}
}

func (h *simServer) resume() {
	if h.isStalled {
		h.isStalled = false
		h.gaps++
		h.proofByClient = map[string]int64{}
	}
}

// runRecorder does one round of the work of the Recorder's goroutines.
func (h *simServer) runRecorder() {
	if h.isStalled {
		return
	}
	h.recorder.mu.Lock()
	h.recorder.holdWritesAfterGap()
	gaps, held := h.recorder.lastHandledGapCount, h.recorder.areWritesHeld
	h.recorder.mu.Unlock()
	if held && h.deliveredEvents == len(h.sim.events) {
		h.recorder.resumeWrites(gaps)
	}
	_, _ = h.recorder.flushBatch(context.Background(), &storeBatch{})
}

// convergeAndCheck runs the simulation without faults until nothing changes, and checks the records in etcd.
func (w *simulation) convergeAndCheck() {
	w.faultsDisabled = true
	for _, c := range w.clients {
		if c.conn == nil && rapid.Bool().Draw(w.T, "comes back") {
			c.connect(w.randomServer())
		}
	}
	for range 12 {
		for _, late := range w.delayedWrites {
			late()
		}
		w.delayedWrites = nil
		for _, h := range w.servers {
			h.resume()
			h.readPackets()
			h.expireSessions()
			h.deliverEvents(len(w.events))
			h.runRecorder()
			for _, c := range w.clients {
				if c.conn != nil && c.conn.server == h && c.conn.arrival != 0 {
					if s := h.sessions[c.name]; s == nil || s.conn != c.conn {
						c.connect(h) // the connection was closed, so the client reconnects
					}
				}
				c.send("ping")
			}
		}
	}
	for _, c := range w.clients {
		r, exists := w.records[c.name]
		here := exists && !r.Offline
		switch {
		case c.conn == nil && here:
			w.Fatalf("%s has left, but is recorded as %+v", c.name, r)
		case c.conn != nil && (!here || r.Incarnation != c.conn.server.recorder.cfg.Incarnation):
			w.Fatalf("%s is connected to %s, but recorded as %+v", c.name, c.conn.server.name, r)
		case here && !recordsEqual(r.Session, desiredRecordOf(c.conn.server.recorder, c.name)):
			w.Fatalf("%s is recorded as %+v, which isn't its last state", c.name, r)
		}
		for _, h := range w.servers {
			at := c.conn != nil && c.conn.server == h
			if e := h.recorder.clientEntries.get(sessionKey(c.name)); (e != nil) != at || e != nil && e.nextAction() != actionNone {
				w.Fatalf("%s holds the entry %+v of %s, which is connected there: %v", h.name, e, c.name, at)
			}
			if s := h.sessions[c.name]; s != nil && s.forwardsPackets {
				w.Fatalf("%s still waits for a heartbeat of %s", h.name, c.name)
			}
		}
	}
	rev := w.rev
	for _, h := range w.servers {
		h.runRecorder()
	}
	if w.rev != rev {
		w.Fatalf("the store was written to, though nothing has changed")
	}
}

func TestRecordNamesCurrentServerOfClient(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for range 20 { // a bug may need a rare order of events, and one simulation is quick
			w := newSimulation(t)
			for range rapid.IntRange(1, 60).Draw(t, "steps") {
				if rapid.IntRange(0, 2).Draw(t, "work") == 0 {
					w.randomServer().runRecorder()
				} else {
					w.runEvent(rapid.SampledFrom(eventKinds).Draw(t, "what"))
				}
			}
			w.convergeAndCheck()
		}
	})
}

// desiredRecordOf returns what a Recorder would write about a client.
func desiredRecordOf(r *Recorder, name string) record.Session {
	return r.desiredRecord(r.clientEntries.get(sessionKey(name)))
}
