package sockets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// askedAtOnce is the number of connections to ask about before the answers are read. Until then, the
// answers stay in the socket's buffer of 208 KiB. Each takes about 2 KiB.
const askedAtOnce = 32

// Conn asks the kernel about one network namespace. Its methods work on every thread, and may be
// called concurrently.
type Conn struct {
	netlinkSocket
	// stats are the files that count IPv4 and IPv6 sockets. They show the namespace in which they
	// were opened. Without IPv6, there is only one.
	stats []*os.File
}

// Open connects to the kernel for a network namespace. Nil means the namespace of the caller. ns
// may be closed afterwards.
func Open(ns *os.File) (*Conn, error) {
	c := &Conn{netlinkSocket: netlinkSocket{fd: -1}}
	open := func() error {
		if err := c.open(unix.NETLINK_SOCK_DIAG); err != nil {
			return fmt.Errorf("open a sock_diag socket: %w", meaning(err))
		}
		for _, name := range []string{"sockstat", "sockstat6"} {
			if f, err := os.Open("/proc/thread-self/net/" + name); err == nil { // otherwise InUse returns an error, or counts only the other IP version
				c.stats = append(c.stats, f)
			}
		}
		return nil
	}
	return c, Do(ns, open)
}

// Close closes the connection to the kernel.
func (c *Conn) Close() error {
	for _, f := range c.stats {
		_ = f.Close() // it was only read
	}
	return c.close()
}

// InUse returns the number of TCP sockets in the namespace, except those in the state TIME_WAIT.
// This is cheap, because the kernel keeps this number.
func (c *Conn) InUse() (int, error) {
	c.lock()
	defer c.unlock()
	if len(c.stats) == 0 {
		return 0, fmt.Errorf("read how many sockets there are: %w", os.ErrNotExist)
	}
	sum := 0
	for _, f := range c.stats {
		n, err := c.inUse(f)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// FamiliesInUse returns the IP versions that may have TCP sockets in the namespace. To list the sockets of one
// version, the kernel goes through those of the whole machine, so it pays to leave out the others.
func (c *Conn) FamiliesInUse() (used []Family) {
	c.lock()
	defer c.unlock()
	all := []Family{FamilyIPv4, FamilyIPv6}
	if len(c.stats) != len(all) {
		return all
	}
	for i, f := range c.stats {
		if n, err := c.inUse(f); n > 0 || err != nil {
			used = append(used, all[i])
		}
	}
	return used
}

// inUse reads one of the files stats. The caller holds the lock.
func (c *Conn) inUse(f *os.File) (int, error) {
	n, err := f.ReadAt(c.buf[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("read how many sockets there are: %w", err)
	}
	return parseInUse(c.buf[:n])
}

// List calls each for every socket that matches the query, in no particular order. If each returns
// an error, List returns it. each must not use the Conn.
func (c *Conn) List(ctx context.Context, q Query, each func(Socket) error) error {
	c.lock()
	defer c.unlock()
	states, extensions := uint32(0), uint8(0)
	for _, s := range q.States {
		states |= 1 << s
	}
	if states == 0 {
		states = 1 << Established
	}
	if q.Info {
		extensions = 1 << (attributeInfo - 1)
	}
	families := q.Families
	if len(families) == 0 {
		families = []Family{FamilyIPv4, FamilyIPv6}
	}
	for _, family := range families {
		err := c.ask(request{
			kind: unix.SOCK_DIAG_BY_FAMILY, flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP,
			id: anyOf(uint8(family), q.Port), states: states, extensions: extensions,
		})
		if err != nil {
			return fmt.Errorf("ask for sockets: %w", meaning(err))
		}
		err = c.listed(ctx, q, each)
		if errors.Is(err, unix.ENOENT) { // the kernel lacks the module for this kind of socket
			err = ErrUnsupported
		}
		if err != nil {
			return fmt.Errorf("list sockets: %w", meaning(err))
		}
	}
	return nil
}

// listed reads the answer to a query. It always reads to the end. Otherwise the rest would look
// like the answer to the next query.
func (c *Conn) listed(ctx context.Context, q Query, each func(Socket) error) error {
	var stop error
	for {
		if stop == nil {
			stop = ctx.Err()
		}
		done, err := c.receive(func(m message) error {
			s, err := parseSocket(m.body)
			if err != nil {
				return err
			}
			// Old kernels don't filter by port.
			if stop == nil && (q.Port == 0 || s.Local.Port() == q.Port) {
				stop = each(s)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if done {
			return stop
		}
	}
}

// Look calls each for every one of the connections that is still established, in the same order and
// with the current state. It is much cheaper than List. each must not use the Conn.
func (c *Conn) Look(ctx context.Context, connections []Socket, each func(Socket)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c.lock()
	defer c.unlock()
	for some := range slices.Chunk(connections, askedAtOnce) {
		if err := c.look(some, each); err != nil {
			return fmt.Errorf("look at connections: %w", err)
		}
	}
	return nil
}

func (c *Conn) look(connections []Socket, each func(Socket)) error {
	questions := c.buf[:0]
	last := c.seq
	for _, s := range connections {
		if s.id.valid() {
			c.seq++
			r := request{kind: unix.SOCK_DIAG_BY_FAMILY, flags: unix.NLM_F_REQUEST, id: s.id, states: 1 << Established, extensions: 1 << (attributeInfo - 1)}
			questions = r.append(questions, c.seq)
		}
	}
	if len(questions) == 0 {
		return nil
	}
	if err := c.send(questions); err != nil {
		return err
	}
	// The kernel answers each request with the socket or with an error, in the order of the
	// requests.
	for last != c.seq {
		err := c.read(func(m message) error {
			if m.seq-last-1 >= c.seq-last {
				return nil // a late answer to an earlier request
			}
			last = m.seq
			switch m.kind {
			case typeError:
				number, err := m.failure()
				if err == nil && number != 0 && unix.Errno(number) != unix.ENOENT {
					err = unix.Errno(number)
				}
				return err
			case unix.SOCK_DIAG_BY_FAMILY:
				s, err := parseSocket(m.body)
				if err == nil && s.State == Established {
					each(s)
				}
				return err
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Destroy closes a connection. The other side gets a reset, and the socket's own process the error
// ECONNABORTED. Destroy returns ErrGone if the connection has already ended.
func (c *Conn) Destroy(ctx context.Context, s Socket) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.State == Listen {
		return fmt.Errorf("destroy the socket %v: %w", s.Local, ErrNotConnected)
	}
	// Without a cookie, the kernel could close the listening socket instead.
	if !s.id.valid() {
		return fmt.Errorf("destroy the connection of %v: %w", s.Remote, ErrGone)
	}
	c.lock()
	defer c.unlock()
	if err := c.destroy(s.id); err != nil {
		return fmt.Errorf("destroy the connection of %v: %w", s.Remote, err)
	}
	return nil
}

// destroy closes a socket. The caller holds the lock.
func (c *Conn) destroy(id identity) error {
	err := c.ask(request{kind: unix.SOCK_DESTROY, flags: unix.NLM_F_REQUEST | unix.NLM_F_ACK, id: id, states: 1 << Established})
	if err == nil {
		err = c.receiveAll(discard)
	}
	switch {
	case errors.Is(err, unix.ENOENT):
		return ErrGone
	case errors.Is(err, unix.EOPNOTSUPP):
		return ErrCannotEnd
	}
	return meaning(err)
}

// CanDestroy returns ErrCannotEnd if this kernel can't close connections. To find out, it tries to
// close a socket that doesn't exist. This needs no privileges.
func (c *Conn) CanDestroy() error {
	c.lock()
	defer c.unlock()
	nobody := anyOf(familyIPv4, 1)
	nobody.id[idSize-1] = 1 // no socket has this cookie
	if err := c.destroy(nobody); !errors.Is(err, ErrGone) {
		return err
	}
	return nil
}

// meaning translates errors of the kernel into the errors of this package.
func meaning(err error) error {
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("%w (%w)", ErrNotPermitted, err)
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENOSYS):
		return ErrUnsupported
	}
	return err
}

// ask sends a request.
func (c *Conn) ask(r request) error {
	c.seq++
	return c.send(r.append(c.buf[:0], c.seq))
}
