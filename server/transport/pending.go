package transport

import (
	"cmp"
	"container/heap"
	"net/netip"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// maxPendingConns limits the open connections whose client has no session yet.
const maxPendingConns = 8192

// pendingConns tracks the connections whose client has no session yet. A connection is called silent until
// its first packet arrives. When the set is full, it finds the client address with the most silent
// connections, and evicts the oldest of them. So neither a single address nor idle connections can lock other
// clients out.
type pendingConns struct {
	refusals *refusals.Log

	mu     sync.Mutex
	closed bool // set by closeAll; no connection is added afterwards
	conns  map[closableConn]*pendingConn
	// silentGroupsBySize has the silent connections by address, the largest group first.
	silentGroupsBySize silentConnGroupHeap
	groupsByAddress    map[netip.Addr]*silentConnGroup
}

// closableConn is a connection at any stage, with any transport.
type closableConn interface {
	Finish()
	Abort()
}

// pendingConn is one entry of pendingConns.
type pendingConn struct {
	conn closableConn
	// silentGroup has the silent connections of the same address. It is nil once the first packet has arrived,
	// after which the connection can't be evicted.
	silentGroup *silentConnGroup
	// prev and next link the group's connections in the order of silentSince.
	prev, next  *pendingConn
	silentSince time.Time
}

// silentConnGroup is a linked list of the silent connections of one address.
type silentConnGroup struct {
	address         netip.Addr
	oldest, newest  *pendingConn
	size, heapIndex int
}

// silentConnGroupHeap implements heap.Interface. The largest group is first.
type silentConnGroupHeap []*silentConnGroup

func (c silentConnGroupHeap) Len() int { return len(c) }

func (c silentConnGroupHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(c[j].size, c[i].size), c[i].oldest.silentSince.Compare(c[j].oldest.silentSince)) < 0
}

func (c silentConnGroupHeap) Swap(i, j int) {
	c[i], c[j] = c[j], c[i]
	c[i].heapIndex, c[j].heapIndex = i, j
}

func (c *silentConnGroupHeap) Push(x any) {
	x.(*silentConnGroup).heapIndex = len(*c)
	*c = append(*c, x.(*silentConnGroup))
}

func (c *silentConnGroupHeap) Pop() any {
	last := (*c)[len(*c)-1]
	(*c)[len(*c)-1] = nil
	*c = (*c)[:len(*c)-1]
	return last
}

// add tracks a new connection, and evicts another one if the set is full. It returns false if the set is full
// and no connection can be evicted, because all have sent their first packet.
func (p *pendingConns) add(c closableConn, from netip.AddrPort) bool {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return false
	}
	var evicted *pendingConn
	if len(p.conns) >= maxPendingConns {
		if len(p.silentGroupsBySize) == 0 {
			p.mu.Unlock()
			p.refusals.Count(refusals.Strangers)
			return false
		}
		evicted = p.silentGroupsBySize[0].oldest
		p.removeLocked(evicted)
	}
	if p.conns == nil {
		p.conns, p.groupsByAddress = map[closableConn]*pendingConn{}, map[netip.Addr]*silentConnGroup{}
	}
	w := &pendingConn{conn: c, silentSince: time.Now()}
	p.conns[c] = w
	p.addToGroup(w, addressLimitKey(from.Addr()))
	p.mu.Unlock()
	if evicted == nil {
		return true
	}
	p.refusals.Count(refusals.Strangers)
	if log := p.refusals.Warner(refusals.Strangers, ""); log != nil {
		log.Warn("Too many connections haven't sent a CONNECT, the oldest are closed. Limit the connections of one address with --connections-per-address (Helm value server.limits.connectionsPerAddress)",
			"remote", from.String(), "limit", maxPendingConns)
	}
	evicted.conn.Abort()
	return true
}

// remove stops tracking a connection. It is called once the client has a session or was refused, and when the
// connection ends.
func (p *pendingConns) remove(c closableConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.conns[c]; w != nil {
		p.removeLocked(w)
	}
}

// protectFromEviction keeps a connection from being evicted. It is called when the connection's first packet
// has arrived.
func (p *pendingConns) protectFromEviction(c closableConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.conns[c]; w != nil {
		p.removeFromGroup(w)
	}
}

// moveToBackOfEvictionOrder makes a connection the last one from its client address to be evicted. It is
// called when an HTTP request has begun.
func (p *pendingConns) moveToBackOfEvictionOrder(c closableConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.conns[c]; w != nil && w.silentGroup != nil {
		address := w.silentGroup.address
		p.removeFromGroup(w)
		w.silentSince = time.Now()
		p.addToGroup(w, address)
	}
}

// replaceConn gives the entry of oldConn to newConn, which continues the same TCP connection. It returns
// false if oldConn isn't pending any more.
func (p *pendingConns) replaceConn(oldConn, newConn closableConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.conns[oldConn]
	if w != nil {
		delete(p.conns, oldConn)
		w.conn, p.conns[newConn] = newConn, w
	}
	return w != nil
}

// closeAll closes all pending connections.
func (p *pendingConns) closeAll() {
	p.mu.Lock()
	p.closed = true
	all := make([]closableConn, 0, len(p.conns))
	for c := range p.conns {
		all = append(all, c)
	}
	p.mu.Unlock()
	for _, c := range all {
		c.Finish()
	}
}

// connectTimeout returns how long a new connection may take to send its first packet. It is less than
// ConnectWithin when many connections are pending.
func (p *pendingConns) connectTimeout() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if free := maxPendingConns - len(p.conns); free < maxPendingConns/2 {
		return max(ConnectWithin*time.Duration(free)/(maxPendingConns/2), ConnectWithin*2/5)
	}
	return ConnectWithin
}

func (p *pendingConns) removeLocked(w *pendingConn) {
	delete(p.conns, w.conn)
	p.removeFromGroup(w)
}

func (p *pendingConns) addToGroup(w *pendingConn, address netip.Addr) {
	c := p.groupsByAddress[address]
	if c == nil {
		c = &silentConnGroup{address: address, oldest: w, newest: w, size: 1}
		p.groupsByAddress[address], w.silentGroup = c, c
		heap.Push(&p.silentGroupsBySize, c)
		return
	}
	w.silentGroup, w.prev, c.newest.next = c, c.newest, w
	c.newest = w
	c.size++
	heap.Fix(&p.silentGroupsBySize, c.heapIndex)
}

func (p *pendingConns) removeFromGroup(w *pendingConn) {
	c := w.silentGroup
	if c == nil {
		return
	}
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		c.oldest = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	} else {
		c.newest = w.prev
	}
	w.silentGroup, w.prev, w.next = nil, nil, nil
	c.size--
	if c.size == 0 {
		heap.Remove(&p.silentGroupsBySize, c.heapIndex)
		delete(p.groupsByAddress, c.address)
		return
	}
	heap.Fix(&p.silentGroupsBySize, c.heapIndex)
}
