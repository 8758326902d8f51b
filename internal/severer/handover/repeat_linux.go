package handover

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// maxRepeatSize is how much the severer reads of a repeat that waits. It covers a head and the hashed part of a body.
const maxRepeatSize = httpflow.MaxHeadSize + copyBufferSize

// RepeatCheckInterval is how often the severer checks whether a repeat must still wait.
const RepeatCheckInterval = 250 * time.Millisecond

// openStates are those of a connection that the server hasn't closed.
var openStates = []sockets.State{sockets.Established, sockets.CloseWait}

// repeats has what a pod needs to judge requests between its rounds.
type repeats struct {
	// listMu is held while the sockets are listed, so that concurrent requests share the result.
	listMu   sync.Mutex
	suspects httpflow.Suspects
	listedAt time.Time

	mu             sync.Mutex
	receivers      map[uint16]netip.AddrPort
	isReceiverLast bool
	standing       func() Standing
	orderedAt      time.Time
}

func (r *repeats) setOrder(o Order) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.receivers, r.isReceiverLast, r.standing, r.orderedAt = o.Receivers, o.IsReceiverLast, o.Standing, time.Now()
}

// turn reports whether the wait of a request is over, and returns its receiver, if it has one.
func (r *repeats) turn(port uint16, isRepeat bool, now time.Time) (_ netip.AddrPort, isOver bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var s Standing
	if r.standing != nil {
		s = r.standing()
	}
	if receiver := r.receivers[port]; receiver.IsValid() && s.Releases(isRepeat, now.Sub(r.orderedAt)) {
		return receiver, true
	}
	// A pod that wakes loses its orders, and may clear the suspect, seconds before it counts as recovered.
	return netip.AddrPort{}, !isRepeat && s.HasEnded
}

// readCounts has how many bytes the server has read on each of its connections.
type readCounts map[httpflow.Key]uint64

func (c readCounts) add(s sockets.Socket) {
	if s.Inode != 0 && s.TCPInfo != nil && s.State != sockets.Listen {
		c[keyOf(s)] = podconns.Counters(s).Read
	}
}

func (c readCounts) of(k httpflow.Key) uint64 { return c[k] }

// HasSuspects reports whether a pod has read a request that may have blocked it: see httpflow.Suspects.
func (n *Node) HasSuspects(uid types.UID) bool {
	p, _ := n.findPod(uid) // Problem returns the error
	return p != nil && len(p.recentSuspects()) > 0
}

// recentSuspects returns suspects that are at most RepeatCheckInterval old, or the last ones if it can't list the
// sockets.
func (p *pod) recentSuspects() httpflow.Suspects {
	r := &p.repeats
	r.listMu.Lock()
	defer r.listMu.Unlock()
	if time.Since(r.listedAt) < RepeatCheckInterval || p.lifetime.Err() != nil {
		return r.suspects
	}
	read := readCounts{}
	if p.diag.List(p.lifetime, sockets.Query{States: openStates, WithTCPInfo: true}, func(s sockets.Socket) error { read.add(s); return nil }) == nil {
		p.withFlows(func(flows *httpflow.Table) { r.suspects = flows.Suspects(read.of) })
	}
	r.listedAt = time.Now()
	return r.suspects
}

// isSuspect reports whether a request must be kept from the receiver of the last order.
func (p *pod) isSuspect(request httpflow.Fingerprint) bool {
	p.repeats.mu.Lock()
	isReceiverLast := p.repeats.isReceiverLast
	p.repeats.mu.Unlock()
	return p.recentSuspects().Include(request, isReceiverLast)
}

// isRepeat reports whether the request in x.unread repeats a suspect.
func (p *pod) isRepeat(x *exchange) bool { return p.isSuspect(httpflow.FingerprintOf(x.unread)) }

// awaitTurn lets a repeat wait as it would have waited for its server, which has lost the connection. It returns a
// receiver as soon as the request repeats no suspect: the pod has answered that, or more of the body has shown a
// difference. It also returns one if the pod has recovered, because the pod would have served the request.
// It returns the zero value if the client leaves, the server ends, or x.maxSilence passes, or if the Failover
// has left no receiver for a request that repeats no suspect any more.
func (p *pod) awaitTurn(lifetime lifetimes, x *exchange, port uint16) netip.AddrPort {
	for began := time.Now(); time.Since(began) < x.maxSilence && x.readAhead(lifetime) && lifetime.container.Err() == nil; {
		receiver, isOver := p.repeats.turn(port, p.isRepeat(x), time.Now())
		if isOver && x.client.SetReadDeadline(time.Time{}) == nil {
			return receiver
		}
	}
	return netip.AddrPort{}
}

// readAhead adds to x.unread what the client sends next, within RepeatCheckInterval. It returns false if the client has
// left.
func (x *exchange) readAhead(lifetime lifetimes) bool {
	if len(x.unread) >= maxRepeatSize {
		return timing.Sleep(lifetime.container, RepeatCheckInterval) == nil && !hasPeerLeft(x.client)
	}
	var more [1 << 10]byte
	n, err := readWithin(x.client, more[:], RepeatCheckInterval)
	x.unread = append(x.unread, more[:n]...)
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}

// hasPeerLeft reports whether a FIN or a reset has arrived, even behind unread data.
func hasPeerLeft(c *net.TCPConn) (hasLeft bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP | unix.POLLERR}}, 0) // the next check tries again
		hasLeft = n > 0
	})
	return hasLeft || err != nil
}
