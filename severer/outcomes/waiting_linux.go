package outcomes

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// batchSize is how many entries of a map one system call reads.
const batchSize = 1024

// waits reports whether a client waits for an answer on a connection without HTTP/2.
func (c *conn) waits() bool {
	hasRequest := c.Request == request || c.Request == tlsHello || c.Request == shortRequest
	return c.Protocol == takesTurns && hasRequest && !c.IsOneWay
}

// openRequests is a list of the requests that wait on the whole node. All taps share it, so its cost doesn't grow with
// the number of pods.
type openRequests struct {
	mu sync.Mutex
	// listedAt is when the list was made, by the program's clock.
	listedAt time.Duration
	// byServer has the list, by server ID. Callers read the map without the lock, so a new list replaces the map and never
	// changes it.
	byServer map[uint32]serverRequests
	conns    batch[connKey, conn]
	streams  batch[streamKey, stream]
}

// serverRequests has the open requests of one entry of the map Servers.
type serverRequests struct {
	// Only Open, Unfinished and LateSessions are set, and they leave out the likely requests.
	Waits
	// likely has the waits of the messages that are only likely to be requests, the shortest first.
	likely []time.Duration
}

// withLikely adds the likely requests, unless another session has got an answer at once while they waited. sincePrompt is
// the time from the last such answer to the list.
func (r serverRequests) withLikely(sincePrompt time.Duration) Waits {
	count, _ := slices.BinarySearch(r.likely, sincePrompt+policy.LateSessionWait)
	notLate, _ := slices.BinarySearch(r.likely[:count], policy.LateSessionWait)
	r.Open, r.LateSessions = mergeSorted(r.likely[:count], r.Open), r.LateSessions+count-notLate
	return r.Waits
}

// clock returns the time by the program's clock.
func (c *Counter) clock() (time.Duration, error) {
	var monotonic unix.Timespec
	var offset time.Duration
	if err := errors.Join(unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic), c.kernel.ClockOffset.Get(&offset)); err != nil {
		return 0, fmt.Errorf("read the kernel's clock: %w", err)
	}
	return time.Duration(monotonic.Nano()) + offset, nil
}

// listOpenRequests returns the open requests by server ID, and the age of that list. It reuses the last list if that is
// less than readingInterval old.
func (c *Counter) listOpenRequests(now time.Duration) (byServer map[uint32]serverRequests, age time.Duration, err error) {
	o := &c.open
	o.mu.Lock()
	defer o.mu.Unlock()
	age = max(0, now-o.listedAt)
	if o.byServer != nil && age < readingInterval {
		return o.byServer, age, nil
	}
	// lostAt has an entry for each HTTP/2 connection: when the program last missed frames of the application. Its keys have
	// no stream ID. A stream that has waited since before that time doesn't count, because its answer may have been missed.
	byServer, lostAt := map[uint32]serverRequests{}, map[streamKey]time.Duration{}
	add := func(serverID uint32, askedAt time.Duration, c *conn) {
		w, wait := byServer[serverID], max(0, now-askedAt)
		switch {
		// After so long, the client probably expects no answer, or has gone without sending a packet.
		case wait > policy.MaxWait:
		case c.Protocol == abandoned:
			w.Unfinished++
		case c.Request == likelyRequest:
			w.likely = append(w.likely, wait)
		default:
			w.Open = append(w.Open, wait)
			if c.Session != session.None && wait >= policy.LateSessionWait {
				w.LateSessions++
			}
		}
		byServer[serverID] = w
	}
	connsErr := o.conns.forEach(c.kernel.Conns, func(key *connKey, c *conn) {
		switch {
		case c.IsProbe:
		case c.Protocol == http2:
			lostAt[streamKey{Conn: *key, FirstByte: c.FirstByte.Client}] = c.LostAt
		case c.waits() || c.Protocol == abandoned || c.Protocol == takesTurns && c.Request == likelyRequest:
			add(key.ServerID, c.AskedAt, c)
		}
	})
	streamsErr := o.streams.forEach(c.kernel.Streams, func(key *streamKey, s *stream) {
		if lost, isOpen := lostAt[streamKey{Conn: key.Conn, FirstByte: key.FirstByte}]; isOpen && s.AskedAt > lost {
			add(key.Conn.ServerID, s.AskedAt, &conn{Protocol: http2})
		}
	})
	if err := errors.Join(connsErr, streamsErr); err != nil {
		return nil, 0, err
	}
	for _, w := range byServer {
		slices.Sort(w.Open)
		slices.Sort(w.likely)
	}
	o.listedAt, o.byServer = now, byServer
	return byServer, 0, nil
}

// batch has the buffers to list a map.
type batch[K, V any] struct {
	keys   [batchSize]K
	values [batchSize]V
}

func (b *batch[K, V]) forEach(m *ebpf.Map, visit func(*K, *V)) error {
	return sockets.ForEachMapEntry(m, b.keys[:], b.values[:], visit)
}
