// Package sockethealth decides from the TCP sockets of a server whether it hangs: whether it accepts
// waiting connections, and reads data that has arrived. Callers look at the sockets again and
// again. The package has no I/O.
//
// The kernel accepts connections and acknowledges data even for a process that is stopped. So it
// can show that a server does nothing, but not that it works. These rules avoid false alarms:
//
//   - If the server reads from any connection, it doesn't hang. It may be slow, or stuck on some
//     connections.
//   - Data that was already unread when the server last read something doesn't count. The client may
//     have sent the next request before the answer to the last one.
//   - At least two connections must wait. A single one may have a problem of its own.
//   - The server must have been seen to read before.
//   - If the server accepts one connection from a full queue, it works, however many others wait.
//   - A server without requests is idle.
//   - Some servers only handle a few connections at a time. If such a server reads from these while
//     new ones wait, it works.
package sockethealth

import (
	"fmt"
	"net/netip"
	"time"
)

// Word is the state of a server.
type Word string

// The states of a server.
const (
	// Idle means that there is no unread data, and the server has read nothing recently.
	Idle Word = "idle"
	// Reading means that the server has read something recently, or has just received something.
	Reading Word = "reading"
	// Busy means that the server reads from the few connections that it handles at a time, while
	// others wait.
	Busy Word = "busy"
	// QueueFull means that the accept queue was full during the window, and the server accepted no
	// connection from it.
	QueueFull Word = "queueFull"
	// Unread means that data has been waiting on at least two connections, while the server read
	// nothing from any connection.
	Unread Word = "unread"
	// Closed means that no socket listens on the port.
	Closed Word = "closed"
)

const (
	// ReadWithin is how much longer than the window a server may take to read. Pauses of more than
	// a second are normal if processors are scarce.
	ReadWithin = time.Second
	// longestStep is the longest time between two looks. After a longer gap, all waiting times
	// start again at zero: the server may have worked in between, or this process may have been
	// stalled.
	longestStep = 2 * time.Second
	// tracked is the number of connections to remember. If there are more, a sample is remembered.
	// The same number applies to connections in the accept queue.
	tracked = 2048
	// listeners limits the addresses whose accept queues are added up.
	listeners = 64
	// leastStuck is how many connections must wait before a server counts as hung.
	leastStuck = 2
	// FewWorkers is the highest number of connections at a time for a Busy server. If a server with
	// more connections accepts no others, it probably hangs.
	FewWorkers = 4
	// kept is how long a connection must have waited in the accept queue before the server can be
	// Busy. meanwhile is the least time between the start of that wait and a later read from
	// another connection.
	kept, meanwhile = 200 * time.Millisecond, 50 * time.Millisecond
)

// Socket is a TCP socket of the server's port.
type Socket struct {
	// Listening sockets have ID, Local, Waiting and Limit. Others have ID and the fields below
	// these.
	Listening bool
	// ID is unique.
	ID uint64
	// Local is the local address. If several sockets listen on one address, their queues are added
	// up.
	Local          netip.AddrPort
	Waiting, Limit uint32

	// Received is the number of bytes that have arrived on the connection. The server hasn't read
	// the last Unread of them.
	Received uint64
	Unread   uint32
	// SinceReceived is the time since data last arrived. It has no meaning if Received is 0.
	SinceReceived time.Duration
	// Accepted means that the server has accepted the connection.
	Accepted bool
	// Client means that the connection is from a client.
	Client bool
}

// Finding is the result of a look.
type Finding struct {
	Word Word
	// Detail explains the word.
	Detail string
	// Connections is the number of connections from clients.
	Connections int
	// Uneasy means that the next look should follow soon: something waits, and the server has read
	// nothing since the last look.
	Uneasy bool
}

// Server remembers what earlier looks at a server have shown. Only one goroutine may use it.
type Server struct {
	window      time.Duration
	connections map[uint64]connection
	// level sets the size of the sample: one of 2^level connections is remembered.
	level uint
	looks uint64
	at    time.Time // end of the last look
	// wasFull means that the queue was full at the last look. full is how long the queue has been
	// full while the server accepted no connection from it. queued are the connections in the
	// queue, up to tracked.
	wasFull bool
	full    time.Duration
	queued  map[uint64]bool
	// listening are the listening sockets at the last look, up to listeners.
	listening map[uint64]bool
	// busyAt is when the server was last busy.
	busyAt time.Time
	// most is the highest number of accepted connections at a time.
	most int
	// reads means that the server has been seen to read. quiet is the time since it last read.
	reads bool
	quiet time.Duration
}

// connection is the state of a connection at the last look.
type connection struct {
	read uint64 // bytes that the server has read
	// waiting means that there is unread data. stuck is how long the connection has had unread
	// data while the server read none of it.
	waiting bool
	stuck   time.Duration
	// old means that the data was already unread at the first look. Its age is unknown, so it
	// doesn't count until the server has read from the connection.
	old  bool
	look uint64 // number of the last look that found it
}

// New returns a Server without history. window comes from the Presence.
func New(window time.Duration) *Server {
	return &Server{window: window, connections: map[uint64]connection{}}
}

// Look collects the sockets of one look. If Done isn't called, the look has no effect on later
// ones.
type Look struct {
	s     *Server
	now   time.Time
	step  time.Duration
	first bool
	fresh bool // the last look is too long ago, so waiting times start again

	queues    map[netip.AddrPort]queue
	listening map[uint64]bool
	// same means that a socket that listened at the last look still listens.
	same    bool
	clients int
	all     int
	unread  uint64 // in bytes
	waiting int    // connections with unread data
	read    bool
	// accepted is the number of accepted connections. lastRead is the age of the newest data that
	// the server has read on one of them. waited is the age of the oldest unread data on connections
	// that aren't accepted.
	accepted         int
	lastRead, waited time.Duration
	// queued are the connections in the accept queue.
	queued map[uint64]bool
}

type queue struct{ waiting, limit uint64 }

// full reports whether the queue takes no more connections. Linux accepts one more than the limit
// (sk_acceptq_is_full).
func (q queue) full() bool { return q.waiting > q.limit }

// Look starts a look. Call See for each socket and then Done.
func (s *Server) Look(now time.Time) *Look {
	s.looks++
	l := &Look{s: s, now: now, first: s.at.IsZero(), step: now.Sub(s.at), queues: map[netip.AddrPort]queue{}, listening: map[uint64]bool{}, lastRead: -1}
	if l.first || l.step > longestStep || l.step < 0 {
		l.fresh, l.step = true, 0
	}
	return l
}

// See takes one socket.
func (l *Look) See(o Socket) {
	if o.Listening {
		l.same = l.same || l.s.listening[o.ID]
		if len(l.listening) < listeners {
			l.listening[o.ID] = true
		}
		q, known := l.queues[o.Local]
		if !known && len(l.queues) >= listeners {
			return
		}
		l.queues[o.Local] = queue{q.waiting + uint64(o.Waiting), q.limit + uint64(o.Limit)}
		return
	}
	l.all++
	if o.Client {
		l.clients++
	}
	if o.Unread > 0 {
		l.waiting++
		l.unread += uint64(o.Unread)
	}
	if o.Accepted {
		if o.Unread == 0 && o.Received > 0 && (l.lastRead < 0 || o.SinceReceived < l.lastRead) {
			l.lastRead = o.SinceReceived
		}
		l.accepted++
	} else {
		if o.Unread > 0 {
			l.waited = max(l.waited, o.SinceReceived)
		}
		l.queue(o.ID)
	}
	// This data has arrived since the last look, and the server has already read it. This also
	// shows reads on connections that earlier looks haven't seen.
	l.read = l.read || o.Unread == 0 && o.Received > 0 && o.SinceReceived < l.step
	if l.s.tracks(o.ID) {
		l.track(o)
	}
}

// queue remembers a connection in the accept queue. Those from the last look have priority.
func (l *Look) queue(id uint64) {
	if !l.s.queued[id] && len(l.queued)+len(l.s.queued) >= tracked {
		return
	}
	if l.queued == nil {
		l.queued = map[uint64]bool{}
	}
	l.queued[id] = true
}

// accepts reports whether a connection has left the accept queue since the last look. Usually the
// server has accepted it. A client that gives up leaves the queue too, but that doesn't happen at
// every look.
func (l *Look) accepts() bool {
	for id := range l.s.queued {
		if !l.queued[id] {
			return true
		}
	}
	return false
}

// track compares a connection with its state at the last look.
func (l *Look) track(o Socket) {
	s := l.s
	read := o.Received - min(o.Received, uint64(o.Unread))
	c, known := s.connections[o.ID]
	switch {
	case !known:
		// This connection is new, and the server has already read from it.
		l.read = l.read || !l.first && read > 0
		c = connection{waiting: o.Unread > 0, old: l.first && o.Unread > 0}
	case read > c.read:
		l.read = true
		c = connection{waiting: o.Unread > 0}
	case o.Unread == 0:
		c = connection{}
	case l.fresh:
		c = connection{waiting: true, old: c.waiting}
	case c.waiting:
		c.stuck += l.step
	default:
		c.waiting = true
	}
	// The kernel doesn't read both numbers at the same moment, so read may be lower than before.
	c.read, c.look = read, s.looks
	s.connections[o.ID] = c
	if len(s.connections) > 2*tracked {
		s.thin()
	}
}

// Done ends the look and returns the result.
func (l *Look) Done() Finding {
	s := l.s
	s.at = l.now
	s.quiet += l.step
	s.reads = s.reads || l.read
	if l.read || l.fresh {
		s.quiet = 0
	}
	for id, c := range s.connections {
		if c.look != s.looks {
			delete(s.connections, id)
		}
	}
	for len(s.connections) > tracked {
		s.thin()
	}
	for s.level > 0 && l.all>>(s.level-1) <= tracked/2 {
		s.level--
	}

	most := l.fullest()
	isFull := most.full()
	if isFull && s.wasFull && !l.fresh && !l.accepts() {
		s.full += l.step
	} else {
		s.full = 0
	}
	s.wasFull, s.queued, s.listening = isFull, l.queued, l.listening
	if !l.same {
		// No socket listens, or another process does.
		s.reads, s.full, s.most, s.busyAt = false, 0, 0, time.Time{}
	}
	s.most = max(s.most, l.accepted)
	return l.finding(most, isFull)
}

func (l *Look) finding(most queue, isFull bool) Finding {
	s := l.s
	waiting, stuck, longest := s.stuck()
	f := Finding{Connections: l.clients, Uneasy: isFull || (l.fresh || !l.read) && (waiting > 0 || most.waiting > 0)}
	switch {
	case len(l.queues) == 0:
		f.Word, f.Detail = Closed, "nothing listens on the port"
	case l.busy(), s.wasBusy(l.now):
		f.Word, f.Uneasy = Busy, true
		f.Detail = fmt.Sprintf("it only handles %d connections at a time, and new ones wait. Give the server more workers, or a shorter keep-alive time", s.most)
	case s.reads && isFull && s.full >= s.window:
		f.Word = QueueFull
		f.Detail = fmt.Sprintf("%d connections are in the accept queue (limit %d), and the server has accepted none for %v", most.waiting, most.limit, rounded(s.full))
	case s.reads && stuck >= leastStuck:
		f.Word = Unread
		f.Detail = fmt.Sprintf("%d bytes on %d of %d connections are unread, and the server has read nothing for %v",
			l.unread, l.waiting, l.all, rounded(longest))
	case s.reads && s.quiet < s.patience() || l.waiting > 0:
		f.Word, f.Detail = Reading, "it reads what arrives"
	default:
		f.Word, f.Detail = Idle, "there is no unread data"
	}
	return f
}

// busy reports whether the server handles few connections at a time, and works on them. It works
// if it has read from one of them since another connection started to wait in the queue.
func (l *Look) busy() bool {
	busy := l.accepted > 0 && l.accepted <= FewWorkers && l.accepted >= l.s.most &&
		l.waited >= kept && l.lastRead >= 0 && l.lastRead < min(l.waited-meanwhile, l.s.patience())
	if busy {
		l.s.busyAt = l.now
	}
	return busy
}

// wasBusy reports whether the server was busy a moment ago and has read since. It now answers the
// requests that had to wait. These late answers don't mean that it hangs either.
func (s *Server) wasBusy(now time.Time) bool {
	return !s.busyAt.IsZero() && now.Sub(s.busyAt) < s.patience() && s.quiet < s.patience()/2
}

// stuck returns how many connections have waited since the server last read anything, and how many
// of these for too long. longest is the longest wait.
func (s *Server) stuck() (waiting, stuck int, longest time.Duration) {
	for _, c := range s.connections {
		if !c.waiting || c.old || c.stuck > s.quiet {
			continue
		}
		waiting++
		if c.stuck >= s.patience() {
			stuck, longest = stuck+1, max(longest, c.stuck)
		}
	}
	return waiting, stuck, longest
}

func (s *Server) patience() time.Duration { return s.window + ReadWithin }

// fullest returns the queue that is closest to its limit.
func (l *Look) fullest() queue {
	var most queue
	for _, q := range l.queues {
		if q.waiting*max(most.limit, 1) >= most.waiting*max(q.limit, 1) {
			most = q
		}
	}
	return most
}

// tracks reports whether a connection belongs to the sample. As long as level doesn't change, the
// answer stays the same.
func (s *Server) tracks(id uint64) bool {
	// IDs count up, so they are mixed with the finaliser of MurmurHash3.
	id = (id ^ id>>33) * 0xff51afd7ed558ccd
	id = (id ^ id>>33) * 0xc4ceb9fe1a85ec53
	return (id^id>>33)&(1<<s.level-1) == 0
}

// thin halves the sample.
func (s *Server) thin() {
	s.level++
	for id := range s.connections {
		if !s.tracks(id) {
			delete(s.connections, id)
		}
	}
}

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
