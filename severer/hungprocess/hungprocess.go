// Package hungprocess finds the connections that wait for one hung process of a pod, while other processes of
// the pod work. Applications such as Node.js, nginx and gunicorn divide their connections among worker processes,
// so a health check still passes if one of them hangs.
//
// The package finds out which process holds each connection, and policy.Process decides whether that process
// hangs. A hang only counts if another process serves one of the pod's ports, and is neither hung nor stopped.
//
// The package closes no connections, and doesn't detect a single hung thread.
package hungprocess

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// minUnclaimedWait is how long an accepted connection must have been unread before it counts as waiting for a hung
	// process. A working process begins to read a new connection sooner.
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
	// WaitingConns is the number of connections with a request that waits for a suspect. A suspect is a process that
	// hangs, or that will count as hung if nothing changes.
	WaitingConns int
	// SuspectConns counts all connections of the suspects, also the idle ones.
	SuspectConns int
	// Description names a hung process for users. It is empty if no process has hung for long enough.
	Description string
	// ProcessID is the ID of that process on the node.
	ProcessID int
	// IsProven is true if enough requests still wait for a hung process that a Detector without history would find the
	// hang, too. The job that closes the connections starts with such a Detector.
	IsProven bool
	// Overdue are the connections that have waited for a hung process until the deadline.
	Overdue []Conn
}

// Conn is a connection that waits for a hung process.
type Conn struct {
	sockets.Socket
	// HungFor is how long the process has hung. UnreadFor is how long the oldest unread byte has waited.
	HungFor, UnreadFor time.Duration
}

// Detector compares the checks of one pod. The zero value is ready to use.
type Detector struct {
	workers map[int]*worker // by process ID
	conns   map[uint64]connState
}

// Check reads the pod's processes and sockets. A process counts as hung if its connections have waited until the
// deadline.
func (d *Detector) Check(ctx context.Context, ns Namespace, processes Processes, pod podconns.Pod, deadline time.Duration, now time.Time) (Result, error) {
	all, err := processes.List()
	if err != nil || len(all) < 2 {
		*d = Detector{}
		return Result{}, err
	}
	scan := newSocketScan(d.updateWorkers(all, now), d.conns, now)
	q := pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen, sockets.Established, sockets.CloseWait}, WithTCPInfo: true})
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
	scan.blameQueuedConns()
	for _, w := range d.workers {
		w.history.Follow(now, &w.check, func() bool { return w.waitsForNetwork(processes) })
	}
	return d.result(scan, deadline), nil
}

// updateWorkers starts a check of the given processes. It returns the holders of each socket.
func (d *Detector) updateWorkers(all []Process, now time.Time) map[uint32][]*worker {
	workers, holders := make(map[int]*worker, len(all)), map[uint32][]*worker{}
	for _, p := range all {
		w := d.workers[p.ID]
		if w == nil {
			w = &worker{history: policy.Process{FirstSeenAt: now}}
		}
		workers[p.ID] = w
		for _, inode := range p.SocketInodes {
			holders[inode] = appendOnce(holders[inode], w)
		}
		p.SocketInodes = nil
		w.workerScan = workerScan{Process: p, check: policy.ProcessCheck{IsStopped: p.IsStopped}}
	}
	d.workers = workers
	return holders
}

func (d *Detector) result(scan *socketScan, deadline time.Duration) (r Result) {
	var suspects []*worker
	hasWorkingProcess := false
	for _, id := range slices.Sorted(maps.Keys(d.workers)) {
		if w := d.workers[id]; w.isSuspect() {
			suspects = append(suspects, w)
		} else if w.servesPorts && !w.IsStopped {
			hasWorkingProcess = true
		}
	}
	if !hasWorkingProcess || len(suspects) == 0 {
		return r
	}
	for _, w := range suspects {
		r.WaitingConns, r.SuspectConns = r.WaitingConns+w.waitingConns, r.SuspectConns+len(w.conns)
		if w.history.HungFor(scan.now) < deadline {
			continue
		}
		if r.Description == "" {
			r.Description, r.ProcessID = w.describe(), w.ID
		}
		r.IsProven = r.IsProven || w.check.ShowsNeglect()
		for _, c := range w.conns {
			c.HungFor = w.history.HungFor(scan.now)
			r.Overdue = append(r.Overdue, c)
		}
	}
	for _, c := range scan.unclaimed {
		waited := scan.now.Sub(c.unreadSince)
		if !scan.mayWaitForSuspect(c) || waited < minUnclaimedWait && c.socket.Inode != 0 {
			continue
		}
		r.WaitingConns++
		if r.Description != "" && waited >= deadline {
			r.Overdue = append(r.Overdue, Conn{Socket: c.socket, HungFor: waited, UnreadFor: waited})
		}
	}
	return r
}

// PortsOfOtherProcesses returns those of pod.OtherPorts that a separate program serves, such as an exporter of metrics.
// A port qualifies if none of the processes that listen on it also listens on the main port.
func PortsOfOtherProcesses(ctx context.Context, ns Namespace, processes Processes, pod podconns.Pod) ([]uint16, error) {
	all, err := processes.List()
	if err != nil {
		return nil, err
	}
	scan := newSocketScan(new(Detector).updateWorkers(all, time.Time{}), nil, time.Time{})
	err = ns.List(ctx, pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen}}), func(s sockets.Socket) error {
		scan.addSocket(s, false)
		return nil
	})
	servesMainPort := func(w *worker) bool { return slices.Contains(scan.queues[pod.Port].holders, w) }
	return slices.DeleteFunc(slices.Clone(pod.OtherPorts), func(port uint16) bool {
		holders := scan.queues[port].holders
		return len(holders) == 0 || slices.ContainsFunc(holders, servesMainPort)
	}), err
}

func appendOnce[T comparable](list []T, v T) []T {
	if slices.Contains(list, v) {
		return list
	}
	return append(list, v)
}
