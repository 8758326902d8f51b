package services

import (
	"bytes"
	"context"
	"io/fs"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/simhost"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// jiffy is the tick of the kernel's clock, with CONFIG_HZ=250.
	jiffy = 4 * time.Millisecond
	// The cookies and inodes of connections begin at firstConnID, and those of listening sockets at firstListenerID.
	firstConnID, firstListenerID = 2, 1 << 30
	// Each run of a container has its own range of process IDs.
	processIDsPerRun = 100
)

// kernel shows the severer the pods of a node, as Linux would. The inode of a pod's network namespace is the
// pod's index.
type kernel struct {
	sim  *simulation
	node int
}

func (k kernel) Enter(addresses []netip.Addr) (simhost.Namespace, error) {
	for _, p := range k.sim.pods {
		if p.node == k.node && !p.isDeleted && slices.Contains(addresses, p.address) {
			return namespace{p}, nil
		}
	}
	return nil, sockets.ErrNoNamespace
}

func (k kernel) InNamespace(inode uint64) hungprocess.Processes {
	return processTable{k.sim.pods[inode]}
}

func (k kernel) ReadThreads(inode uint64, _ time.Duration) (all []hungprocess.ProcessThreads, err error) {
	p := k.sim.pods[inode]
	listed, err := processTable{p}.List()
	for i, w := range p.processes() {
		thread := hungprocess.Thread{ID: listed[i].ID, CPUTime: p.cpuTimeOf(w)}
		if w.isStopped {
			thread.State = hungprocess.Stopped
		} else if w.isRunning() {
			thread.State = hungprocess.Running
		}
		all = append(all, hungprocess.ProcessThreads{Process: listed[i], Threads: []hungprocess.Thread{thread}})
	}
	return all, err
}

// namespace shows the sockets of a pod.
type namespace struct{ pod *pod }

func (n namespace) NamespaceInode() (uint64, error)                  { return uint64(n.pod.index), nil }
func (n namespace) ListConntrack(func(sockets.ConntrackEntry)) error { return nil }
func (n namespace) Close() error                                     { return nil }

func (n namespace) CountInUse() (int, error) {
	if n.pod.isListening {
		return len(n.pod.conns) + 1, nil
	}
	return len(n.pod.conns), nil
}

func (p *pod) listenerID() uint32 { return firstListenerID + uint32(p.restarts) }

func (n namespace) CountRequests(t outcomes.Target) (outcomes.Tap, error) {
	n.pod.tap = newTap(t, &n.pod.sim.now)
	return n.pod.tap, nil
}

func (n namespace) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	p := n.pod
	if q.LocalPort != 0 && q.LocalPort != appPort {
		return nil
	}
	if p.isListening && slices.Contains(q.States, sockets.Listen) {
		err := visit(sockets.Socket{
			State: sockets.Listen, Local: netip.AddrPortFrom(netip.IPv4Unspecified(), appPort), Cookie: uint64(p.listenerID()), Inode: p.listenerID(),
			ReadQueue: uint32(len(p.acceptQueue)), WriteQueue: uint32(p.sim.world.Application.Backlog),
		})
		if err != nil || len(q.States) == 1 {
			return err
		}
	}
	for _, c := range p.conns {
		if state := stateOf(c); slices.Contains(q.States, state) || len(q.States) == 0 && state == sockets.Established {
			if err := visit(socketOf(c, q.WithTCPInfo)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n namespace) Refresh(_ context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error {
	for _, s := range connections {
		if s.State == sockets.Listen {
			continue // as if the lookup missed this listener, which can happen when sockets share a port
		}
		if c := n.pod.sim.connOf(s); c.isOpen && stateOf(c) == sockets.Established {
			visit(socketOf(c, true))
		}
	}
	return nil
}

func (n namespace) Destroy(_ context.Context, s sockets.Socket) error {
	if s.State == sockets.Listen {
		return sockets.ErrNotConnected
	}
	c := n.pod.sim.connOf(s)
	if !c.isOpen {
		return sockets.ErrSocketGone
	}
	c.isClosedByRollcall = true
	c.reset()
	return nil
}

func (n namespace) CanDiscard() bool { return true }

// Peek shows only the messages of sessions, each as an empty WebSocket frame.
func (n namespace) Peek(s sockets.Socket) []byte {
	return bytes.Repeat([]byte{0x81, 0x80, 0, 0, 0, 0}, len(n.pod.sim.connOf(s).unreadMessages))
}

// Discard differs from Destroy only for the messages of a session. The score doesn't ask whether a request runs late.
func (n namespace) Discard(ctx context.Context, _ types.UID, s sockets.Socket) error {
	if c := n.pod.sim.connOf(s); c.isOpen {
		c.unreadMessages = nil
	}
	return n.Destroy(ctx, s)
}

func (s *simulation) connOf(socket sockets.Socket) *conn { return s.conns[socket.Cookie-firstConnID] }

func stateOf(c *conn) sockets.State {
	if c.hasFIN {
		return sockets.CloseWait
	}
	return sockets.Established
}

func socketOf(c *conn, withTCPInfo bool) sockets.Socket {
	s := sockets.Socket{
		State: stateOf(c), Local: netip.AddrPortFrom(c.pod.address, appPort), Remote: c.remote,
		ReadQueue: c.unreadBytes, Cookie: uint64(c.number + firstConnID),
	}
	if c.owner != nil {
		s.Inode = uint32(s.Cookie)
	}
	if withTCPInfo {
		since := func(at time.Duration) time.Duration { return c.pod.sim.now.Truncate(jiffy) - at.Truncate(jiffy) }
		s.TCPInfo = &sockets.TCPInfo{
			TimeSinceLastReceive: since(c.lastReceiveAt), TimeSinceLastSend: since(c.lastSendAt), TimeSinceLastAck: since(max(c.lastReceiveAt, c.lastSendAt)),
			RTT: roundTrip, BytesAcked: c.bytesSent, BytesReceived: c.bytesReceived, DataSegmentsReceived: c.segmentsReceived, DataSegmentsSent: c.segmentsSent,
		}
	}
	return s
}

// processTable shows the processes of a pod.
type processTable struct{ pod *pod }

func (t processTable) firstID() int { return 1 + t.pod.restarts*processIDsPerRun }

func (t processTable) Count() int { return len(t.pod.processes()) + 1 } // the sandbox is a process, too

func (t processTable) IsAnyStopped() bool {
	return slices.ContainsFunc(t.pod.workers, func(w *process) bool { return w.isStopped })
}

func (t processTable) List() (all []hungprocess.Process, _ error) {
	for i, w := range t.pod.processes() {
		p := hungprocess.Process{ID: t.firstID() + i, IDInContainer: i + 1, Name: "server", IsStopped: w.isStopped}
		if t.pod.isListening {
			p.SocketInodes = []uint32{t.pod.listenerID()}
		}
		for _, c := range t.pod.conns {
			if c.owner == w {
				p.SocketInodes = append(p.SocketInodes, uint32(c.number+firstConnID))
			}
		}
		all = append(all, p)
	}
	return all, nil
}

// Activity shows an idle sync worker as waiting in select, and the other idle processes as waiting in epoll.
func (t processTable) Activity(id int) (a hungprocess.Activity, _ error) {
	all, i := t.pod.processes(), id-t.firstID()
	if i < 0 || i >= len(all) {
		return a, fs.ErrNotExist
	}
	w := all[i]
	a.IsMainThreadRunning = w.isRunning()
	if !w.isBusy && !w.isStalled() {
		a.IsEventLoopIdle, a.NetworkWakeups = t.pod.kind() != SyncWorkers, w.wakeups
	}
	return a, nil
}
