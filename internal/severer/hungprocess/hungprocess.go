// Package hungprocess finds the connections that wait for one hung process of a pod, while other processes of
// the pod work. Servers such as Node.js, nginx and gunicorn divide their connections among worker processes,
// so a health check still passes if one of them hangs.
//
// Unread data alone proves nothing, because a server may postpone reading an upload or a pipelined query. A
// process counts as hung only if all of this is true:
//
//   - Data waits unread on two of its connections. One is enough if a signal has stopped the process.
//   - It reads and writes on none of its connections, and accepts no new one.
//   - It doesn't wait for the network. If it did, it would leave the data unread on purpose.
//   - Another process serves the same ports, and is neither hung nor stopped.
//
// The package closes no connections, and doesn't detect a single hung thread.
package hungprocess

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// minUnreadConns is how many connections must have unread data before a running process is a suspect. A
	// process with a single connection may work on a long query.
	minUnreadConns = 2
	// minUnclaimedWait is longer than a working process needs to begin reading a new connection.
	minUnclaimedWait = time.Second
	// maxClosableConns limits the connections that one check returns for each process.
	maxClosableConns = 10000
)

// Namespace is the network namespace of a pod.
type Namespace interface {
	List(ctx context.Context, q sockets.Query, visit func(sockets.Socket) error) error
}

// Result is the outcome of one check.
type Result struct {
	// WaitingConns is the number of connections with a request that waits for a process that hangs, or that
	// will count as hung if nothing changes.
	WaitingConns int
	// Description names a hung process for users. It is empty if no process has hung for long enough.
	Description string
	// HasUnreadRequests is true if enough data waits for a hung process that a new Detector would find it, too.
	HasUnreadRequests bool
	// Closable are the connections of hung processes. It leaves out those with a request that a running
	// process has read, because the process may still work on it.
	Closable []sockets.Socket
}

// Detector compares the checks of one pod. The zero value is ready to use.
type Detector struct {
	workers map[int]*worker // by process ID
	conns   map[uint64]connState
}

// connState is the state of a connection at the last check.
type connState struct {
	bytesRead, bytesWritten uint64
	unreadSince             time.Time // zero if no data waits
}

// worker is the state of one process.
type worker struct {
	firstSeenAt, lastProgressAt time.Time
	// neglectedSince is when enough connections began to wait. It stays set after they have ended, until the
	// process makes progress.
	neglectedSince time.Time
	wakeups        uint64
	hasWakeups     bool
	workerScan
}

// workerScan is what one check has found about a process.
type workerScan struct {
	Process
	servesPorts, hasProgressed bool
	unreadSince                []time.Time // for each connection with unread data
	readConns                  int         // the process has read data from them
	unansweredConns            int         // the process has read a request, and hasn't answered
	closable                   []sockets.Socket
}

// unclaimedConn is a connection with data of which no process has read a byte.
type unclaimedConn struct {
	socket      sockets.Socket
	unreadSince time.Time
	owners      []*worker // none while the connection is in the accept queue
}

// isOnItsWayToWorker reports whether the connection may wait for a hung worker that doesn't hold it yet: in the
// worker's own accept queue, or in a primary process that has passed it on, as in Node.js. A process that serves
// connections itself isn't such a primary process.
func (c unclaimedConn) isOnItsWayToWorker() bool {
	return !slices.ContainsFunc(c.owners, func(w *worker) bool { return w.readConns > 0 || w.IsStopped || len(w.unreadSince) >= minUnreadConns })
}

// socketScan collects one listing of the pod's sockets.
type socketScan struct {
	now             time.Time
	ownersByInode   map[uint32][]*worker
	previous        map[uint64]connState
	current         map[uint64]connState
	listenersByAddr map[netip.AddrPort]int
	unclaimed       []unclaimedConn
}

// Check reads the pod's processes and sockets. A process counts as hung if its connections have waited for
// hungAfter. The Detector must have watched it for half of that time: the kernel's timestamps give the rest.
func (d *Detector) Check(ctx context.Context, ns Namespace, processes Processes, pod podconns.Pod, hungAfter time.Duration, now time.Time) (Result, error) {
	all, err := processes.List()
	if err != nil || len(all) < 2 {
		*d = Detector{}
		return Result{}, err
	}
	scan := socketScan{now: now, ownersByInode: d.updateWorkers(all, now), previous: d.conns, current: map[uint64]connState{}, listenersByAddr: map[netip.AddrPort]int{}}
	q := pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen, sockets.Established}, WithTCPInfo: true})
	err = ns.List(ctx, q, func(s sockets.Socket) error {
		if pod.HasPort(s.Local.Port()) {
			scan.addSocket(s, pod.Observers[s.Remote.Addr().WithZone("")])
		}
		return nil
	})
	if err != nil {
		return Result{}, err
	}
	d.conns = scan.current
	// All workers take connections from one accept queue, unless each has its own (SO_REUSEPORT).
	scan.unclaimed = slices.DeleteFunc(scan.unclaimed, func(c unclaimedConn) bool {
		return c.socket.Inode == 0 && !scan.hasQueuePerWorker(c.socket.Local.Port())
	})
	for _, w := range d.workers {
		w.updateSuspicion(processes, scan.unclaimed, now)
	}
	return d.result(scan.unclaimed, hungAfter, now), nil
}

// updateWorkers starts a check of the given processes. It returns the holders of each socket.
func (d *Detector) updateWorkers(all []Process, now time.Time) map[uint32][]*worker {
	workers, owners := make(map[int]*worker, len(all)), map[uint32][]*worker{}
	for _, p := range all {
		w := d.workers[p.ID]
		if w == nil {
			w = &worker{firstSeenAt: now}
		}
		workers[p.ID] = w
		for _, inode := range p.SocketInodes {
			if !slices.Contains(owners[inode], w) {
				owners[inode] = append(owners[inode], w)
			}
		}
		p.SocketInodes = nil
		w.workerScan = workerScan{Process: p}
	}
	d.workers = workers
	return owners
}

func (scan *socketScan) addSocket(s sockets.Socket, isObserver bool) {
	owners := scan.ownersByInode[s.Inode]
	for _, w := range owners {
		w.servesPorts = true
	}
	if s.State == sockets.Listen {
		scan.listenersByAddr[s.Local]++
	}
	if s.State == sockets.Listen || s.TCPInfo == nil {
		return
	}
	info := s.TCPInfo
	c := connState{bytesRead: info.BytesReceived - min(info.BytesReceived, uint64(s.ReadQueue)), bytesWritten: info.BytesAcked + uint64(s.WriteQueue)}
	before, known := scan.previous[s.Cookie]
	hasRead := c.bytesRead > before.bytesRead
	if s.ReadQueue > 0 {
		if c.unreadSince = before.unreadSince; hasRead || c.unreadSince.IsZero() {
			c.unreadSince = scan.now.Add(-info.TimeSinceLastReceive)
		}
	}
	scan.current[s.Cookie] = c
	for _, w := range owners {
		switch {
		case w.firstSeenAt.Equal(scan.now):
			w.lastProgressAt = timing.Latest(w.lastProgressAt, lastKnownProgress(s, scan.now))
		case !known || hasRead || c.bytesWritten > before.bytesWritten:
			w.hasProgressed = true
		}
	}
	if isObserver {
		return
	}
	if len(owners) == 1 {
		owners[0].addConn(s, c)
	}
	if s.ReadQueue > 0 && c.bytesRead == 0 && len(scan.unclaimed) < maxClosableConns {
		scan.unclaimed = append(scan.unclaimed, unclaimedConn{s, c.unreadSince, owners})
	}
}

// hasQueuePerWorker reports whether several sockets listen on the same address with this port.
func (scan *socketScan) hasQueuePerWorker(port uint16) bool {
	for address, listeners := range scan.listenersByAddr {
		if address.Port() == port && listeners > 1 {
			return true
		}
	}
	return false
}

// lastKnownProgress returns when the process last wrote to a connection or read from it, as far as the kernel's
// timestamps show.
func lastKnownProgress(s sockets.Socket, now time.Time) (at time.Time) {
	if s.TCPInfo.BytesAcked > 0 {
		at = now.Add(-s.TCPInfo.TimeSinceLastSend)
	}
	if s.TCPInfo.BytesReceived > 0 && s.ReadQueue == 0 {
		at = timing.Latest(at, now.Add(-s.TCPInfo.TimeSinceLastReceive))
	}
	return at
}

// addConn adds a connection that only this process holds.
func (w *worker) addConn(s sockets.Socket, c connState) {
	if c.bytesRead > 0 {
		w.readConns++
	}
	isUnanswered := c.bytesRead > 0 && (c.bytesWritten == 0 || s.TCPInfo.TimeSinceLastSend > s.TCPInfo.TimeSinceLastReceive)
	switch {
	case s.ReadQueue > 0:
		w.unreadSince = append(w.unreadSince, c.unreadSince)
	case isUnanswered:
		if w.unansweredConns++; !w.IsStopped {
			return
		}
	}
	if !w.neglectedSince.IsZero() && len(w.closable) < maxClosableConns {
		w.closable = append(w.closable, s)
	}
}

// updateSuspicion decides whether the process neglects its connections.
func (w *worker) updateSuspicion(processes Processes, unclaimed []unclaimedConn, now time.Time) {
	if w.IsStopped && w.servesPorts {
		for _, c := range unclaimed {
			if c.socket.Inode == 0 {
				w.unreadSince = append(w.unreadSince, c.unreadSince)
			}
		}
	}
	if w.neglectedSince.IsZero() && w.hasUnreadRequests() {
		slices.SortFunc(w.unreadSince, time.Time.Compare)
		w.neglectedSince = w.unreadSince[w.minUnreadConns()-1]
	}
	if w.neglectedSince.IsZero() && !w.hasProgressed {
		return
	}
	if w.hasProgressed || !w.IsStopped && w.waitsForNetwork(processes) {
		w.lastProgressAt, w.neglectedSince = now, time.Time{}
	}
}

func (w *worker) minUnreadConns() int {
	if w.IsStopped {
		return 1
	}
	return minUnreadConns
}

func (w *worker) hasUnreadRequests() bool { return len(w.unreadSince) >= w.minUnreadConns() }

// waitsForNetwork reports whether the process is ready to serve connections. A process that has ended counts
// as ready, because the kernel closes its connections.
func (w *worker) waitsForNetwork(processes Processes) bool {
	a, err := processes.Activity(w.ID)
	hasWokenUp := w.hasWakeups && a.NetworkWakeups > 0 && a.NetworkWakeups != w.wakeups
	w.wakeups, w.hasWakeups = a.NetworkWakeups, true
	return err != nil || a.IsEventLoopIdle || hasWokenUp
}

// hungFor returns how long the process has neglected its connections.
func (w *worker) hungFor(now time.Time) time.Duration {
	return min(now.Sub(timing.Latest(w.neglectedSince, w.lastProgressAt)), 2*now.Sub(w.firstSeenAt))
}

func (d *Detector) result(unclaimed []unclaimedConn, hungAfter time.Duration, now time.Time) (r Result) {
	var suspects []*worker
	hasWorkingProcess := false
	for _, id := range slices.Sorted(maps.Keys(d.workers)) {
		if w := d.workers[id]; !w.neglectedSince.IsZero() {
			suspects = append(suspects, w)
		} else if w.servesPorts && !w.IsStopped {
			hasWorkingProcess = true
		}
	}
	if !hasWorkingProcess {
		return r
	}
	for _, w := range suspects {
		r.WaitingConns += len(w.unreadSince) + w.unansweredConns
		if w.hungFor(now) < hungAfter {
			continue
		}
		if r.Description == "" {
			r.Description = w.describe()
		}
		r.HasUnreadRequests = r.HasUnreadRequests || w.hasUnreadRequests()
		r.Closable = append(r.Closable, w.closable...)
	}
	for _, c := range unclaimed {
		waited := now.Sub(c.unreadSince)
		if r.Description == "" || !c.isOnItsWayToWorker() || waited < minUnclaimedWait {
			continue
		}
		if c.socket.Inode != 0 { // a stopped process has counted those in the accept queue
			r.WaitingConns++
		}
		if waited >= hungAfter {
			r.Closable = append(r.Closable, c.socket)
		}
	}
	return r
}

func (w *worker) describe() string {
	if w.IsStopped {
		return fmt.Sprintf("process %d (%q) is stopped", w.IDInContainer, w.Name)
	}
	return fmt.Sprintf("process %d (%q) serves none of its connections", w.IDInContainer, w.Name)
}
