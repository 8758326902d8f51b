package outcomes

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	// maxWait is MAX_WAIT of bpf/count.h. It also covers a client that has gone without a packet.
	maxWait = 5 * time.Minute
	// batchSize is how many entries of a map one system call reads.
	batchSize = 1024
)

// These are values of enum protocol and enum request in bpf/state.h.
const (
	takesTurns, http2               = 0, 1
	request, tlsHello, shortRequest = 1, 2, 3
)

// These types have the layouts of bpf/state.h.
type (
	connKey struct {
		ServerID, ClientPort uint32
		Client               [16]byte
	}
	conn struct {
		AskedAt, SentAt, LostAt uint64
		NextByte, NextFrame     [2]uint32
		TicketSize              uint16
		Protocol, Request       uint8
		IsNew, IsOneWay         uint8
		AwaitsTickets, IsProbe  uint8
		CheckedIn               uint64
	}
	streamKey struct {
		Conn connKey
		ID   uint32
	}
)

func (c *conn) waits() bool {
	hasRequest := c.Request == request || c.Request == tlsHello || c.Request == shortRequest
	return c.Protocol == takesTurns && hasRequest && c.IsOneWay == 0 && c.IsProbe == 0
}

// Waiting returns how many requests wait for an answer, by the address of their server. It reads all connections of
// the node, so call it only for metrics.
func (c *Counter) Waiting() (map[netip.AddrPort]int, error) {
	if !c.isLoaded() {
		return map[netip.AddrPort]int{}, nil
	}
	var clock unix.Timespec
	var offset uint64
	if err := errors.Join(unix.ClockGettime(unix.CLOCK_MONOTONIC, &clock), c.kernel.ClockOffset.Get(&offset)); err != nil {
		return nil, fmt.Errorf("read the kernel's clock: %w", err)
	}
	isRecent := func(at uint64) bool { return time.Duration(uint64(clock.Nano())+offset-at) < maxWait }

	byID, lostAt := map[uint32]int{}, map[connKey]uint64{}
	connsErr := forEachEntry(c.kernel.Conns, func(key *connKey, c *conn) {
		if c.Protocol == http2 {
			lostAt[*key] = c.LostAt
		} else if c.waits() && isRecent(c.AskedAt) {
			byID[key.ServerID]++
		}
	})
	streamsErr := forEachEntry(c.kernel.Streams, func(key *streamKey, askedAt *uint64) {
		if lost, isOpen := lostAt[key.Conn]; isOpen && *askedAt > lost && isRecent(*askedAt) {
			byID[key.Conn.ServerID]++
		}
	})
	return c.byAddress(byID), errors.Join(connsErr, streamsErr)
}

func (c *Counter) byAddress(byID map[uint32]int) map[netip.AddrPort]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := map[netip.AddrPort]int{}
	for _, t := range c.owners {
		for id, key := range t.servers {
			if c.owners[key] == t {
				counts[netip.AddrPortFrom(netip.AddrFrom16(key.Address).Unmap(), uint16(key.Port))] = byID[id]
			}
		}
	}
	return counts
}

func forEachEntry[K, V any](m *ebpf.Map, visit func(*K, *V)) error {
	keys, values := make([]K, batchSize), make([]V, batchSize)
	for cursor := new(ebpf.MapBatchCursor); ; {
		n, err := m.BatchLookup(cursor, keys, values, nil)
		for i := range n {
			visit(&keys[i], &values[i])
		}
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil
		} else if err != nil {
			return fmt.Errorf("list the eBPF map: %w", err)
		}
	}
}
