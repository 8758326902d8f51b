package sampler

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// glance looks at the accept queue of a server and at a few connections. This is much cheaper than
// listing all connections. It chooses connections on which new data is likely to arrive.
type glance struct {
	families []sockets.Family // the IP versions on which the server listens
	chosen   []glimpse
	asked    []sockets.Socket // the sockets of chosen, during a look
	// queued means that connections were waiting to be accepted at the last glance.
	queued bool
	readAt time.Time // when the server last read something
}

// glimpse is one of the chosen connections.
type glimpse struct {
	socket   sockets.Socket
	observer bool
	read     uint64 // bytes that the server has read
	unread   bool
}

// consider adds a connection if it is better than the chosen ones. Best are those of observers that
// stay open (gRPC), because data arrives there every second. Next are those with the most recent
// data. Connections with unread data are ignored, because the server may never read it.
func (g *glance) consider(s sockets.Socket, observer bool) {
	if s.ReadQueue > 0 || s.Inode == 0 || s.State != sockets.Established {
		return
	}
	one := glimpse{socket: s, observer: observer, read: s.Info.BytesReceived}
	better := func(than glimpse) bool {
		if one.observer != than.observer {
			return one.observer
		}
		return s.Info.SinceReceived < than.socket.Info.SinceReceived
	}
	at := len(g.chosen)
	for at > 0 && better(g.chosen[at-1]) {
		at--
	}
	if at == glanced {
		return
	}
	if len(g.chosen) == glanced {
		g.chosen = g.chosen[:glanced-1]
	}
	g.chosen = slices.Insert(g.chosen, at, one)
}

// take looks at the queue and the chosen connections. It returns when to do so again. Zero means
// that connections or data are waiting for the server, and that all connections should be listed
// now.
func (g *glance) take(ctx context.Context, ns namespace, port uint16, at time.Time) (time.Duration, error) {
	var waiting, limit uint64
	listeners := 0
	q := sockets.Query{LocalPort: port, Families: g.families, States: []sockets.State{sockets.Listen}}
	err := ns.List(ctx, q, func(s sockets.Socket) error {
		listeners++
		waiting, limit = waiting+uint64(s.AcceptQueue().Length), max(limit, uint64(s.AcceptQueue().Limit))
		return nil
	})
	if err != nil {
		return 0, err
	}
	queued := g.queued
	g.queued = waiting > 0
	// A server with few connections may have only as many workers. The sampler must notice this
	// before waiting observers report the server as hung.
	if listeners == 0 || waiting > 0 && (queued || waiting > limit || len(g.chosen) <= sockethealth.MaxBusyWorkers) {
		return 0, nil
	}
	g.asked = g.asked[:0]
	for _, c := range g.chosen {
		g.asked = append(g.asked, c.socket)
	}
	// The answers come in the order of the questions. Connections without an answer have ended.
	var unread, stuck, read bool
	there, kept := g.chosen, g.chosen[:0]
	err = ns.Refresh(ctx, g.asked, func(s sockets.Socket) {
		for len(there) > 0 && there[0].socket.Cookie != s.Cookie {
			there = there[1:]
		}
		if len(there) == 0 || s.Info == nil {
			return
		}
		c := there[0]
		now := s.Info.BytesReceived - min(s.Info.BytesReceived, uint64(s.ReadQueue))
		read = read || now > c.read
		unread = unread || s.ReadQueue > 0
		stuck = stuck || s.ReadQueue > 0 && c.unread && now <= c.read
		c.read, c.unread = now, s.ReadQueue > 0
		there, kept = there[1:], append(kept, c)
	})
	if err != nil {
		return 0, err
	}
	g.chosen = kept
	if read {
		g.readAt = at
	}
	switch {
	case stuck && !read:
		return 0, nil
	case unread && !stuck:
		return doubt, nil
	}
	return calm, nil
}
