package sockets

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Conntrack is the conntrack table of one network namespace. It needs CAP_NET_ADMIN.
//
// The Go libraries for conntrack read a whole table into memory. A busy node has hundreds of thousands of
// entries, which exceed the severer's memory limit.
type Conntrack struct{ netlinkSocket }

// OpenConntrack connects to the conntrack table of the network namespace ns, and checks that the table can be
// read. A nil ns means the namespace of the caller. ns may be closed afterwards.
func OpenConntrack(ns *os.File) (*Conntrack, error) {
	c := &Conntrack{netlinkSocket{fd: -1}}
	err := RunInNamespace(ns, func() error { return c.open(unix.NETLINK_NETFILTER) })
	if err == nil {
		if err = c.roundTrip(conntrackGetStats, unix.NLM_F_ACK, nil, discardMessage); err != nil {
			_ = c.close() // ignore the error, because nothing was written
		}
	}
	switch {
	case errors.Is(err, unix.EPROTONOSUPPORT), errors.Is(err, unix.EINVAL), errors.Is(err, unix.EOPNOTSUPP):
		return nil, ErrNoConntrack
	case errors.Is(err, ErrNotPermitted):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("open the conntrack table: %w", translateKernelError(err))
	}
	return c, nil
}

// OpenNodeNetwork opens the node's own network namespace and its conntrack table. The caller closes both. The errors name
// the Helm value or the privilege that is missing.
func OpenNodeNetwork(path string) (*os.File, *Conntrack, error) {
	if path == "" {
		return nil, nil, errors.New("set the Helm value agent.sever.nodeNamespaces to /proc/1/ns")
	}
	node, err := OpenNamespace(path)
	if errors.Is(err, ErrNotPermitted) {
		return nil, nil, errors.New("opening the node's network namespace needs CAP_SYS_PTRACE, and SELinux or AppArmor must allow it")
	}
	if err != nil {
		return nil, nil, err
	}
	table, err := OpenConntrack(node)
	if err != nil {
		closeFiles(node)
		return nil, nil, err
	}
	return node, table, nil
}

// Close closes the connection to the kernel.
func (c *Conntrack) Close() error { return c.close() }

// List calls visit for every entry, of both IP versions. visit must not use the Conntrack.
func (c *Conntrack) List(visit func(ConntrackEntry)) error {
	err := c.roundTrip(conntrackGet, unix.NLM_F_DUMP, nil, func(m netlinkMessage) error {
		f, err := parseConntrackEntry(m.body)
		if err == nil {
			visit(f)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("list the conntrack table: %w", translateKernelError(err))
	}
	return nil
}

// Find calls visit for each path that is one of the two directions of a TCP connection, with the index of the path. Its
// cost doesn't depend on the size of the table. It only searches the default zone. visit must not use the Conntrack.
func (c *Conntrack) Find(ctx context.Context, paths []Path, visit func(int, ConntrackEntry)) error {
	err := c.lookUp(ctx, len(paths), func(b []byte, i int, seq uint32) []byte {
		if !paths[i].isValid() {
			return b
		}
		start := len(b)
		b = append(appendHeader(b, 0, conntrackGet, unix.NLM_F_REQUEST, seq), paths[i].family(), unix.NFNETLINK_V0, 0, 0)
		b = conntrackTuple{source: paths[i].Source, destination: paths[i].Destination, protocol: protocolTCP}.appendTo(b)
		binary.NativeEndian.PutUint32(b[start:], uint32(len(b)-start))
		return b
	}, func(i int, body []byte) error {
		f, err := parseConntrackEntry(body)
		if err == nil {
			visit(i, f)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("search the conntrack table: %w", translateKernelError(err))
	}
	return nil
}

// Delete removes an entry that List has returned. The flow's next packet is routed like the first packet of a
// new flow. Delete returns ErrSocketGone if the flow has ended, even if a new flow has the same addresses.
func (c *Conntrack) Delete(f ConntrackEntry) error {
	err := c.roundTrip(conntrackDelete, unix.NLM_F_ACK, &f, discardMessage)
	switch {
	case errors.Is(err, unix.ENOENT):
		return ErrSocketGone
	case err != nil:
		return fmt.Errorf("delete the conntrack entry of %v: %w", f.Source, translateKernelError(err))
	}
	return nil
}

// roundTrip sends a request about one flow, or about all flows if flow is nil, and reads the whole response.
func (c *Conntrack) roundTrip(kind, flags uint16, flow *ConntrackEntry, visit func(netlinkMessage) error) error {
	c.lock()
	defer c.unlock()
	c.seq++
	b := append(appendHeader(c.buf[:0], 0, kind, unix.NLM_F_REQUEST|flags, c.seq), unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, 0)
	if flow != nil {
		b[netlinkHeaderSize] = flow.family()
		b = flow.appendKeyAttributes(b)
	}
	binary.NativeEndian.PutUint32(b, uint32(len(b)))
	if err := c.send(b); err != nil {
		return err
	}
	return c.receiveAll(visit)
}
