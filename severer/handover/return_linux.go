package handover

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/lasthop"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxCopySize is how much of a returned request the severer passes on before the application begins to read. It then
// checks for that every readCheckInterval.
const maxCopySize, readCheckInterval = 32 << 10, 50 * time.Millisecond

// returned leads a connection that the severer has taken back to its own pod, from the client's address. It is the
// appConn of that connection's exchange. The application sees a client like any other, and a reset of its socket
// reaches the real client.
//
// The new connection waits in the accept queue, where a dequeuer may accept it again. Relaying it once more would build a
// chain. So the dequeuer withdraws it instead, and returned connects again and repeats what it has sent. The kernel gives a
// connection either to the application or to the dequeuer, so the request can't run twice.
//
// A withdrawn request can also go to the receiver, if it may do so by then.
//
// Read makes the connections, so the exchange must read before the application gets anything.
type returned struct {
	*taken
	path *lasthop.Path
	// lifetime ends with Close.
	lifetime context.Context
	cancel   context.CancelFunc
	beganAt  time.Time
	// isClient is false for observers and for the pod's own programs. isWorthless is true if nothing is lost with the request
	// once its caller has closed the connection.
	isClient, isWorthless bool
	// reportEnd is Order.OnEnd if the request was handed over after all. Only the goroutine that reads uses it.
	reportEnd func(error)
	// isSettled is true once the connection can't be withdrawn any more.
	isSettled atomic.Bool

	// writeMu is held while bytes or a FIN go to the application. Lock it before stateMu.
	writeMu sync.Mutex
	stateMu sync.Mutex
	// conn is nil while there is no connection. attempt grows with each withdrawal.
	conn    *buffers.Conn
	attempt int
	next    move
	// sent has all that was written, until isSettled. hasFIN is true after CloseWrite.
	sent   []byte
	hasFIN bool
}

// move says whether a withdrawn request goes to the receiver of an order. receiver is a connection for that, or nil.
type move struct {
	isWanted bool
	order    Order
	receiver *buffers.Conn
}

func (m move) abandon() {
	if m.receiver != nil {
		_ = m.receiver.Close() // it has got nothing
	}
}

// returnToPod passes the connection to its own pod, and returns when it has ended. An HTTP connection ends with the
// first answer. The client may wait as long as it would have waited for the application.
func (t *taken) returnToPod(o Order) {
	p, s := t.pod, sockets.Socket{Local: t.caller.Local, Remote: t.caller.Remote}
	r := &returned{taken: t, path: p.newPath(s.Remote.Addr(), s.Local, t.slot), beganAt: time.Now(), isClient: o.Pod.IsClient(s), reportEnd: func(error) {}}
	r.isWorthless = !t.request.MayWrite && (t.request.Kind == httpflow.FromMonitor || o.Pod.Observers[s.Remote.Addr()])
	r.lifetime, r.cancel = context.WithCancel(t.relays)
	defer r.path.Release()
	defer func() { _ = r.Close() }() // it never fails
	p.returns.Store(r.path, r)
	defer p.returns.Delete(r.path)
	p.node.returnedCount.Add(1)
	defer p.node.returnedCount.Add(-1)
	t.app, t.maxSilence, t.sparesWrites, t.onEnd = r, maxRelayTime, false, func(err error) { r.reportEnd(err) }
	if t.request.Kind == 0 {
		t.pipe(t.relays)
	} else {
		t.relay(t.lifetimes, t.request)
	}
}

// findReturned returns nil unless a connection of the application is a returned one.
func (p *pod) findReturned(k httpflow.Key) *returned {
	path := p.router.Find(k.Local, k.Remote)
	if path == nil {
		return nil
	}
	found, _ := p.returns.Load(path)
	r, _ := found.(*returned)
	return r
}

// findReturned is for a socket of any pod.
func (n *Node) findReturned(s sockets.Socket) *returned {
	if s.Remote.Port() > lasthop.MaxPort || n.returnedCount.Load() == 0 {
		return nil
	}
	var owner *pod
	n.mu.Lock()
	for _, p := range n.pods {
		if slices.Contains(p.addresses, s.Local.Addr()) {
			owner = p
		}
	}
	n.mu.Unlock()
	if owner == nil {
		return nil
	}
	return owner.findReturned(keyOf(s))
}

// isWaiting reports whether the request on the application's socket can be handed over, if it may move and is no
// repeat.
func (r *returned) isWaiting(s sockets.Socket) bool {
	return r.isClient && r.request.Kind == httpflow.ForService && !r.request.OpensWebSocket && s.State == sockets.Established && s.ReadQueue > 0
}

func (r *returned) fingerprint() httpflow.Fingerprint {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	return httpflow.FingerprintOf(r.sent)
}

// backdate makes a socket that the application hasn't touched as old as its request. Each withdrawal would restart its
// times.
func (r *returned) backdate(s *sockets.Socket) {
	if c, info := podconns.Counters(*s), s.TCPInfo; c.Read == 0 && c.Written == 0 {
		age := time.Since(r.since)
		info.TimeSinceLastReceive, info.TimeSinceLastSend = max(info.TimeSinceLastReceive, age), max(info.TimeSinceLastSend, age)
	}
}

// withdraw closes the connection, whose other end a dequeuer has accepted. Read then makes the next one.
func (r *returned) withdraw(accepted *net.TCPConn, next move) {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	// If this end has closed the connection first, it may already have another one, which the application may have
	// accepted.
	isCurrent := !lasthop.IsOver(accepted) && r.lifetime.Err() == nil
	_ = accepted.Close() // the request is in r.sent
	if !isCurrent {
		next.abandon()
		return
	}
	r.next.abandon()
	r.closeConn()
	r.attempt, r.next = r.attempt+1, next
}

// closeConn needs stateMu.
func (r *returned) closeConn() {
	if r.conn != nil {
		_ = r.conn.Close() // it only sends a reset
	}
	r.conn = nil
}

func (r *returned) current() *buffers.Conn {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	return r.conn
}

func (r *returned) Read(p []byte) (int, error) {
	for {
		if conn := r.current(); conn == nil {
			if err := r.connect(); err != nil {
				return 0, err
			}
		} else if n, err := conn.Read(p); n > 0 || r.current() == conn {
			return n, err
		}
	}
}

// connect makes a connection, and repeats on it what was sent before. That connection may be withdrawn at any time.
func (r *returned) connect() (err error) {
	r.stateMu.Lock()
	attempt, next := r.attempt, r.next
	r.next = move{}
	r.stateMu.Unlock()
	if err := r.lifetime.Err(); err != nil {
		next.abandon()
		return err
	}
	conn := next.receiver
	if next.isWanted && conn == nil {
		conn, _ = r.pod.dialReceiver(next.order, r.caller, dialTimeout) // the next dequeuer reports a lasting error
	}
	isHandedOver := conn != nil
	if isHandedOver {
		r.beginHandover(next.order)
	} else if conn, err = r.pod.connect(r.lifetime, r.path); err != nil {
		r.stateMu.Lock()
		defer r.stateMu.Unlock()
		if r.attempt != attempt { // a dequeuer has withdrawn the connection before Connect could return it
			return nil
		}
		return err
	}

	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	r.stateMu.Lock()
	r.conn = conn
	sent, hasFIN, isStale := r.sent, r.hasFIN, r.attempt != attempt && !isHandedOver || r.lifetime.Err() != nil
	if isStale {
		r.closeConn()
	}
	r.stateMu.Unlock()
	if isHandedOver {
		r.isSettled.Store(true)
	}
	// Read notices a connection that is closed or broken.
	if _, err := conn.Write(sent); err == nil && hasFIN {
		_ = conn.CloseWrite()
	}
	return nil
}

// beginHandover gives the exchange the terms of any other handover.
func (r *returned) beginHandover(o Order) {
	r.path.Release()
	r.pod.noteResult(nil)
	r.pod.reportTaken(o, r.caller.key())
	r.reportEnd = o.OnEnd
	if !o.SparesWrites || !r.request.MayWrite {
		r.restartSilenceTimer(o.MaxSilence)
	}
}

func (r *returned) Write(p []byte) (int, error) {
	// Only this goroutine changes r.sent.
	for len(r.sent) >= maxCopySize && !r.isSettled.Load() {
		if r.hasAppRead() {
			r.isSettled.Store(true)
		} else if err := timing.Sleep(r.lifetime, readCheckInterval); err != nil {
			return 0, err
		}
	}
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	r.stateMu.Lock()
	conn := r.conn
	if !r.isSettled.Load() {
		r.sent = append(r.sent, p...)
	}
	r.stateMu.Unlock()
	if conn != nil {
		if n, err := conn.Write(p); r.current() == conn {
			return n, err
		}
	}
	return len(p), r.lifetime.Err()
}

func (r *returned) hasAppRead() bool {
	last := r.pod.recentReading()
	return last.beganAt.After(r.beganAt) && last.read.of(httpflow.Key{Local: r.caller.Local, Remote: r.path.From()}) > 0
}

// CloseWrite passes the client's FIN on. A probe that has timed out would keep its slot until the application wakes, so
// the exchange of a worthless request then ends.
func (r *returned) CloseWrite() error {
	if r.isWorthless {
		r.restartSilenceTimer(CloseGrace)
	}
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	r.hasFIN = true
	if r.conn == nil {
		return nil
	}
	return r.conn.CloseWrite()
}

// SetLinger does nothing. The connection always ends with a reset, so that the application sends nothing after its rule
// is gone.
func (r *returned) SetLinger(int) error { return nil }

func (r *returned) Close() error {
	r.cancel()
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	r.next.abandon()
	r.closeConn()
	return nil
}
