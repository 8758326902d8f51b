package backend

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxConns limits the connections that a listing keeps for each backend.
const maxConns = 4096

// Backend is a program that listens in a pod, as one listing shows it.
type Backend struct {
	// Address names it for users, such as "port 3000" or the path of a Unix socket.
	Address string
	// Inodes are those of its listening sockets.
	Inodes      []uint32
	QueueLength int
	// Conns has IsFromProxy set on the connections from inside the pod. For a Unix socket, it has only the queued
	// connections whose callers are still there, the oldest first and without times.
	Conns  []meter.Conn
	IsUnix bool
	// Accepted has the IDs of the accepted connections to a Unix socket whose callers are still there.
	Accepted []meter.Conn
	// Abandoned counts the connections that their callers have closed without an answer, as a proxy does at its timeout.
	Abandoned int
}

// Namespace is the network namespace of a pod.
type Namespace interface {
	List(ctx context.Context, q sockets.Query, visit func(sockets.Socket) error) error
}

// UnixNamespace is a Namespace that also shows its Unix sockets.
type UnixNamespace interface {
	ListUnix(visit func(sockets.UnixSocket)) error
}

// List returns the backends of a pod, sorted by address. The program on the main port is one only if hasSidecar is true.
func List(ctx context.Context, ns Namespace, pod podconns.Pod, hasSidecar bool) ([]Backend, error) {
	all := backends{}
	err := all.addTCP(ctx, ns, pod, hasSidecar)
	if unix, ok := ns.(UnixNamespace); ok && err == nil {
		err = unix.ListUnix(all.addUnix)
	}
	var list []Backend
	for _, address := range slices.Sorted(maps.Keys(all)) {
		if b := all[address]; len(b.Inodes) > 0 {
			list = append(list, *b)
		}
	}
	return list, err
}

// backends has the backends by their addresses.
type backends map[string]*Backend

func (all backends) at(address string) *Backend {
	if all[address] == nil {
		all[address] = &Backend{Address: address}
	}
	return all[address]
}

func (all backends) addTCP(ctx context.Context, ns Namespace, pod podconns.Pod, hasSidecar bool) error {
	byPort := map[uint16]*Backend{}
	q := sockets.Query{States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err := ns.List(ctx, sockets.Query{States: []sockets.State{sockets.Listen}}, func(s sockets.Socket) error {
		if port := s.Local.Port(); port != pod.Port || hasSidecar {
			b := all.at(fmt.Sprint("port ", port))
			b.Inodes, b.QueueLength = append(b.Inodes, s.Inode), b.QueueLength+int(s.AcceptQueue().Length)
			byPort[port], q.LocalPort = b, port
		}
		return nil
	})
	if err != nil || len(byPort) == 0 {
		return err
	}
	if len(byPort) > 1 {
		q.LocalPort = 0 // each query searches the sockets of the whole node
	}
	return ns.List(ctx, q, func(s sockets.Socket) error {
		if b := byPort[s.Local.Port()]; b != nil && s.TCPInfo != nil && len(b.Conns) < maxConns {
			c := podconns.Counters(s)
			c.IsFromProxy = pod.IsInternal(s)
			c.IsProbe = !c.IsFromProxy
			b.Conns = append(b.Conns, c)
			if c.IsFromProxy && c.HasCallerLeft && c.State().Waits() {
				b.Abandoned++
			}
		}
		return nil
	})
}

func (all backends) addUnix(s sockets.UnixSocket) {
	b := all.at(s.Path)
	b.IsUnix = true
	if s.State == sockets.Listen {
		b.Inodes, b.QueueLength = append(b.Inodes, s.Inode), b.QueueLength+len(s.Callers)
	}
	for _, caller := range s.Callers {
		switch {
		case caller == 0:
			b.Abandoned++
		case len(b.Conns)+len(b.Accepted) >= maxConns:
		case s.State != sockets.Listen:
			b.Accepted = append(b.Accepted, meter.Conn{ID: uint64(caller)})
		default:
			b.Conns = append(b.Conns, meter.Conn{ID: uint64(caller), IsQueued: true, IsFromProxy: true})
		}
	}
}
