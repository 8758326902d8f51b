package sampler

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// sampledSocketScanner checks a server's accept queue and a small sample of its connections, which is much
// cheaper than listing all connections. The sample prefers connections on which new data is likely to arrive.
type sampledSocketScanner struct {
	listenerIPFamilies []sockets.Family // the IP versions on which the server listens
	sampledConns       []sampledConn
	socketsToRefresh   []sockets.Socket // the sockets of sampledConns; each scan reuses the slice
	// hadConnsInAcceptQueue is true if connections were waiting to be accepted at the last quick scan.
	hadConnsInAcceptQueue bool
	lastServerReadAt      time.Time
}

// sampledConn is one connection in the sample of a sampledSocketScanner.
type sampledConn struct {
	socket         sockets.Socket
	isFromObserver bool
	bytesRead      uint64 // bytes that the server has read
	hasUnreadData  bool
}

// considerForSample adds a connection to the sample if it ranks high enough. Long-lived connections of observers
// (gRPC) rank first, because data arrives on them every second. Next are the connections with the most recent
// data. Connections with unread data are ignored, because the server may never read it.
func (qs *sampledSocketScanner) considerForSample(s sockets.Socket, isObserver bool) {
	if s.ReadQueue > 0 || s.Inode == 0 || s.State != sockets.Established {
		return
	}
	candidate := sampledConn{socket: s, isFromObserver: isObserver, bytesRead: s.TCPInfo.BytesReceived}
	better := func(than sampledConn) bool {
		if candidate.isFromObserver != than.isFromObserver {
			return candidate.isFromObserver
		}
		return s.TCPInfo.TimeSinceLastReceive < than.socket.TCPInfo.TimeSinceLastReceive
	}
	index := len(qs.sampledConns)
	for index > 0 && better(qs.sampledConns[index-1]) {
		index--
	}
	if index == maxSampledConns {
		return
	}
	if len(qs.sampledConns) == maxSampledConns {
		qs.sampledConns = qs.sampledConns[:maxSampledConns-1]
	}
	qs.sampledConns = slices.Insert(qs.sampledConns, index, candidate)
}

// scanSockets checks the accept queue and the sampled connections, and returns the wait until the next quick
// scan. Zero means that connections or data are waiting for the server, and that a full scan should follow
// now.
func (qs *sampledSocketScanner) scanSockets(ctx context.Context, ns podSockets, port uint16, at time.Time) (time.Duration, error) {
	var waiting, limit uint64
	listeners := 0
	q := sockets.Query{LocalPort: port, Families: qs.listenerIPFamilies, States: []sockets.State{sockets.Listen}}
	err := ns.List(ctx, q, func(s sockets.Socket) error {
		listeners++
		waiting, limit = waiting+uint64(s.AcceptQueue().Length), max(limit, uint64(s.AcceptQueue().Limit))
		return nil
	})
	if err != nil {
		return 0, err
	}
	wasQueued := qs.hadConnsInAcceptQueue
	qs.hadConnsInAcceptQueue = waiting > 0
	// A server with few connections may have one worker per connection, so that new connections must wait for
	// a free worker. Request a full scan to detect this, before observers whose probes are waiting report the
	// server as hung.
	if listeners == 0 || waiting > 0 && (wasQueued || waiting > limit || len(qs.sampledConns) <= sockethealth.MaxBusyWorkers) {
		return 0, nil
	}
	qs.socketsToRefresh = qs.socketsToRefresh[:0]
	for _, c := range qs.sampledConns {
		qs.socketsToRefresh = append(qs.socketsToRefresh, c.socket)
	}
	// Refresh returns the connections in the given order, and omits those that have ended.
	var unread, stuck, read bool
	pending, stillOpen := qs.sampledConns, qs.sampledConns[:0]
	err = ns.Refresh(ctx, qs.socketsToRefresh, func(s sockets.Socket) {
		for len(pending) > 0 && pending[0].socket.Cookie != s.Cookie {
			pending = pending[1:]
		}
		if len(pending) == 0 || s.TCPInfo == nil {
			return
		}
		c := pending[0]
		bytesRead := s.TCPInfo.BytesReceived - min(s.TCPInfo.BytesReceived, uint64(s.ReadQueue))
		read = read || bytesRead > c.bytesRead
		unread = unread || s.ReadQueue > 0
		stuck = stuck || s.ReadQueue > 0 && c.hasUnreadData && bytesRead <= c.bytesRead
		c.bytesRead, c.hasUnreadData = bytesRead, s.ReadQueue > 0
		pending, stillOpen = pending[1:], append(stillOpen, c)
	})
	if err != nil {
		return 0, err
	}
	qs.sampledConns = stillOpen
	if read {
		qs.lastServerReadAt = at
	}
	switch {
	case stuck && !read:
		return 0, nil
	case unread && !stuck:
		return unreadDataRescanDelay, nil
	}
	return quickScanInterval, nil
}
