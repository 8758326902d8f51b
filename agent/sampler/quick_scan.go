package sampler

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// quickScan checks the accept queue of a server and a small sample of its connections. This is much cheaper
// than listing all connections. The sample has connections on which new data is likely to arrive.
type quickScan struct {
	families    []sockets.Family // the IP versions on which the server listens
	sampled     []sampledConn
	queryBuffer []sockets.Socket // the sockets of sampled; reused by each scan
	// hadQueuedConns is true if connections were waiting to be accepted at the last quick scan.
	hadQueuedConns bool
	lastReadAt     time.Time
}

// sampledConn is one connection in the sample of a quickScan.
type sampledConn struct {
	socket        sockets.Socket
	isObserver    bool
	bytesRead     uint64 // bytes that the server has read
	hasUnreadData bool
}

// addCandidate adds a connection to the sample if it ranks high enough. Long-lived connections of observers
// (gRPC) rank first, because data arrives on them every second. Next are the connections with the most recent
// data. Connections with unread data are ignored, because the server may never read it.
func (qs *quickScan) addCandidate(s sockets.Socket, isObserver bool) {
	if s.ReadQueue > 0 || s.Inode == 0 || s.State != sockets.Established {
		return
	}
	candidate := sampledConn{socket: s, isObserver: isObserver, bytesRead: s.Info.BytesReceived}
	better := func(than sampledConn) bool {
		if candidate.isObserver != than.isObserver {
			return candidate.isObserver
		}
		return s.Info.SinceReceived < than.socket.Info.SinceReceived
	}
	index := len(qs.sampled)
	for index > 0 && better(qs.sampled[index-1]) {
		index--
	}
	if index == maxSampledConns {
		return
	}
	if len(qs.sampled) == maxSampledConns {
		qs.sampled = qs.sampled[:maxSampledConns-1]
	}
	qs.sampled = slices.Insert(qs.sampled, index, candidate)
}

// scanSockets checks the accept queue and the sampled connections, and returns the wait until the next quick
// scan. Zero means that connections or data are waiting for the server, and that a full scan should follow
// now.
func (qs *quickScan) scanSockets(ctx context.Context, ns podSockets, port uint16, at time.Time) (time.Duration, error) {
	var waiting, limit uint64
	listeners := 0
	q := sockets.Query{LocalPort: port, Families: qs.families, States: []sockets.State{sockets.Listen}}
	err := ns.List(ctx, q, func(s sockets.Socket) error {
		listeners++
		waiting, limit = waiting+uint64(s.AcceptQueue().Length), max(limit, uint64(s.AcceptQueue().Limit))
		return nil
	})
	if err != nil {
		return 0, err
	}
	wasQueued := qs.hadQueuedConns
	qs.hadQueuedConns = waiting > 0
	// A server with few connections may have only one worker for each, so that new connections must wait. A
	// full scan must detect this before the waiting observers report the server as hung.
	if listeners == 0 || waiting > 0 && (wasQueued || waiting > limit || len(qs.sampled) <= sockethealth.MaxBusyWorkers) {
		return 0, nil
	}
	qs.queryBuffer = qs.queryBuffer[:0]
	for _, c := range qs.sampled {
		qs.queryBuffer = append(qs.queryBuffer, c.socket)
	}
	// Refresh returns the connections in the given order, and omits those that have ended.
	var unread, stuck, read bool
	pending, stillOpen := qs.sampled, qs.sampled[:0]
	err = ns.Refresh(ctx, qs.queryBuffer, func(s sockets.Socket) {
		for len(pending) > 0 && pending[0].socket.Cookie != s.Cookie {
			pending = pending[1:]
		}
		if len(pending) == 0 || s.Info == nil {
			return
		}
		c := pending[0]
		bytesRead := s.Info.BytesReceived - min(s.Info.BytesReceived, uint64(s.ReadQueue))
		read = read || bytesRead > c.bytesRead
		unread = unread || s.ReadQueue > 0
		stuck = stuck || s.ReadQueue > 0 && c.hasUnreadData && bytesRead <= c.bytesRead
		c.bytesRead, c.hasUnreadData = bytesRead, s.ReadQueue > 0
		pending, stillOpen = pending[1:], append(stillOpen, c)
	})
	if err != nil {
		return 0, err
	}
	qs.sampled = stillOpen
	if read {
		qs.lastReadAt = at
	}
	switch {
	case stuck && !read:
		return 0, nil
	case unread && !stuck:
		return quickRescanDelay, nil
	}
	return quickScanInterval, nil
}
