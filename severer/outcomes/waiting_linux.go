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
	// byServer has the list, by server ID. Only Open and Unfinished are set. Callers read the map without the lock, so
	// a new list replaces the map and never changes it.
	byServer map[uint32]Waits
	conns    batch[connKey, conn]
	streams  batch[streamKey, stream]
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
func (c *Counter) listOpenRequests(now time.Duration) (byServer map[uint32]Waits, age time.Duration, err error) {
	o := &c.open
	o.mu.Lock()
	defer o.mu.Unlock()
	age = max(0, now-o.listedAt)
	if o.byServer != nil && age < readingInterval {
		return o.byServer, age, nil
	}
	// lostAt has an entry for each HTTP/2 connection: when the program last missed frames of the application. Its keys have
	// no stream ID. A stream that has waited since before that time doesn't count, because its answer may have been missed.
	byServer, lostAt := map[uint32]Waits{}, map[streamKey]time.Duration{}
	add := func(serverID uint32, askedAt time.Duration, isAbandoned bool) {
		w, wait := byServer[serverID], max(0, now-askedAt)
		switch {
		// After so long, the client probably expects no answer, or has gone without sending a packet.
		case wait > policy.MaxWait:
		case isAbandoned:
			w.Unfinished++
		default:
			w.Open = append(w.Open, wait)
		}
		byServer[serverID] = w
	}
	connsErr := o.conns.forEach(c.kernel.Conns, func(key *connKey, c *conn) {
		switch {
		case c.IsProbe:
		case c.Protocol == http2:
			lostAt[streamKey{Conn: *key, FirstByte: c.FirstByte.Client}] = c.LostAt
		case c.waits() || c.Protocol == abandoned:
			add(key.ServerID, c.AskedAt, c.Protocol == abandoned)
		}
	})
	streamsErr := o.streams.forEach(c.kernel.Streams, func(key *streamKey, s *stream) {
		if lost, isOpen := lostAt[streamKey{Conn: key.Conn, FirstByte: key.FirstByte}]; isOpen && s.AskedAt > lost {
			add(key.Conn.ServerID, s.AskedAt, false)
		}
	})
	if err := errors.Join(connsErr, streamsErr); err != nil {
		return nil, 0, err
	}
	for _, w := range byServer {
		slices.Sort(w.Open)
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
