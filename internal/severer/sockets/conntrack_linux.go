package sockets

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Conntrack is the conntrack table of one network namespace. It needs CAP_NET_ADMIN.
//
// The Go libraries for conntrack read a whole table into memory. A busy node has hundreds of thousands of
// entries, which don't fit into the severer's limit.
type Conntrack struct{ netlinkSocket }

// OpenConntrack connects to the table of a network namespace, and checks that it can be read. Nil means the
// namespace of the caller. ns may be closed afterwards.
func OpenConntrack(ns *os.File) (*Conntrack, error) {
	c := &Conntrack{netlinkSocket{fd: -1}}
	err := Do(ns, func() error { return c.open(unix.NETLINK_NETFILTER) })
	if err == nil {
		if err = c.exchange(conntrackGetStats, unix.NLM_F_ACK, nil, discard); err != nil {
			_ = c.close() // nothing was changed
		}
	}
	switch {
	case errors.Is(err, unix.EPROTONOSUPPORT), errors.Is(err, unix.EINVAL), errors.Is(err, unix.EOPNOTSUPP):
		return nil, ErrNoConntrack
	case errors.Is(err, ErrNotPermitted):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("open the conntrack table: %w", meaning(err))
	}
	return c, nil
}

// Close closes the connection to the kernel.
func (c *Conntrack) Close() error { return c.close() }

// List calls each for every flow, of both IP versions. each must not use the Conntrack.
func (c *Conntrack) List(each func(Flow)) error {
	err := c.exchange(conntrackGet, unix.NLM_F_DUMP, nil, func(m message) error {
		f, err := parseFlow(m.body)
		if err == nil {
			each(f)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("list the conntrack table: %w", meaning(err))
	}
	return nil
}

// Delete removes a flow that List has returned. Its next packet is routed like the first one of a new flow.
// Delete returns ErrGone if the flow has ended, also if a new flow has its addresses.
func (c *Conntrack) Delete(f Flow) error {
	err := c.exchange(conntrackDelete, unix.NLM_F_ACK, &f, discard)
	switch {
	case errors.Is(err, unix.ENOENT):
		return ErrGone
	case err != nil:
		return fmt.Errorf("delete the conntrack entry of %v: %w", f.Source, meaning(err))
	}
	return nil
}

// exchange sends a request about one flow, or about all if about is nil. It reads the whole answer.
func (c *Conntrack) exchange(kind, flags uint16, about *Flow, each func(message) error) error {
	c.lock()
	defer c.unlock()
	c.seq++
	b := append(appendHeader(c.buf[:0], 0, kind, unix.NLM_F_REQUEST|flags, c.seq), unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, 0)
	if about != nil {
		b[headerSize] = about.family()
		b = about.appendKey(b)
	}
	binary.NativeEndian.PutUint32(b, uint32(len(b)))
	if err := c.send(b); err != nil {
		return err
	}
	return c.receiveAll(each)
}
