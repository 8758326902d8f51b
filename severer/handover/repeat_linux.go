package handover

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// maxRepeatSize is how much the severer reads to tell a request from a suspect. It covers a head and the hashed part of
	// a body. maxBodyWait is how long it waits for that part.
	maxRepeatSize, maxBodyWait = httpflow.MaxHeadSize + copyBufferSize, 250 * time.Millisecond
	// maxReadingAge is how long the requests between two rounds share one list of the pod's sockets.
	maxReadingAge = 250 * time.Millisecond
)

// openStates are those of a connection that the application hasn't closed.
var openStates = []sockets.State{sockets.Established, sockets.CloseWait}

// repeats has what a pod needs to judge requests between its rounds.
type repeats struct {
	// listMu is held while the sockets are listed, so that concurrent requests share the result.
	listMu sync.Mutex
	last   reading
	// isReceiverLast is that of the last order.
	isReceiverLast atomic.Bool
}

// reading is what a list of the pod's sockets has shown. It doesn't change.
type reading struct {
	suspects httpflow.Suspects
	read     readCounts
	beganAt  time.Time
}

// readCounts has how many bytes the application has read on each of its connections.
type readCounts map[httpflow.Key]uint64

// countRead adds a socket. A returned connection also counts as that of its client, which the capture follows.
func (p *pod) countRead(c readCounts, s sockets.Socket) {
	if s.Inode == 0 || s.TCPInfo == nil || s.State == sockets.Listen {
		return
	}
	c[keyOf(s)] = podconns.Counters(s).Read
	if r := p.findReturned(keyOf(s)); r != nil {
		c[r.caller.key()] = c[keyOf(s)]
	}
}

func (c readCounts) of(k httpflow.Key) uint64 { return c[k] }

// HasSuspects reports whether a pod has read a request that may have blocked it: see httpflow.Suspects.
func (n *Node) HasSuspects(uid types.UID) bool {
	p, _ := n.findPod(uid) // Problem returns the error
	return p != nil && len(p.recentReading().suspects) > 0
}

// recentReading returns a reading that is at most maxReadingAge old, or the last one if it can't list the sockets.
func (p *pod) recentReading() reading {
	r := &p.repeats
	r.listMu.Lock()
	defer r.listMu.Unlock()
	if time.Since(r.last.beganAt) < maxReadingAge || p.lifetime.Err() != nil {
		return r.last
	}
	r.last.beganAt, r.last.read = time.Now(), readCounts{}
	count := func(s sockets.Socket) error { p.countRead(r.last.read, s); return nil }
	if p.diag.List(p.lifetime, sockets.Query{States: openStates, WithTCPInfo: true}, count) == nil {
		p.withFlows(func(flows *httpflow.Table) { r.last.suspects = flows.Suspects(r.last.read.of) })
	}
	return r.last
}

// isSuspect reports whether a request must be kept from the receiver of the last order.
func (p *pod) isSuspect(request httpflow.Fingerprint) bool {
	return p.recentReading().suspects.Include(request, p.repeats.isReceiverLast.Load())
}

// isRepeat reports whether the request in t.unread repeats a suspect. If its head does, isRepeat reads on for up to
// maxBodyWait, because the body may show a difference.
func (t *taken) isRepeat() bool {
	defer func() { _ = t.client.SetReadDeadline(time.Time{}) }() // the relay notices a closed connection
	for deadline := time.Now().Add(maxBodyWait); t.pod.isSuspect(httpflow.FingerprintOf(t.unread)); {
		if t.request.BodyLength == 0 || len(t.unread) >= maxRepeatSize {
			return true
		}
		var more [1 << 10]byte
		n, err := readWithin(t.client, more[:], time.Until(deadline))
		t.unread = append(t.unread, more[:n]...)
		if isReset(err) {
			_ = t.client.Close() // further reads would look like a FIN
		}
		if err != nil {
			return true
		}
	}
	return false
}

// isReset reports whether a read has failed because the connection is gone.
func isReset(err error) bool {
	return err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, httpflow.ErrNotPlain)
}
