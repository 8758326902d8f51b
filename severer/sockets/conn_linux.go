package sockets

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// DiagConn is a sock_diag netlink connection for one network namespace. Its methods may be called
// concurrently, from threads in any namespace.
type DiagConn struct {
	netlinkSocket
	// sockstatFiles are the open /proc files sockstat and sockstat6, which count the network namespace's IPv4
	// and IPv6 sockets. Without IPv6, there is only one file.
	sockstatFiles   []*os.File
	filter          func(*Socket) bool
	filtered        Socket
	destroyFallback func(context.Context, Socket) error
}

// Open opens a sock_diag connection in the network namespace ns. A nil ns means the namespace of the caller.
// ns may be closed afterwards.
func Open(ns *os.File) (*DiagConn, error) {
	c := &DiagConn{fd: -1}
	open := func() error {
		if err := c.open(unix.NETLINK_SOCK_DIAG); err != nil {
			return fmt.Errorf("open a sock_diag socket: %w", translateKernelError(err))
		}
		for _, name := range []string{"sockstat", "sockstat6"} {
			if f, err := os.Open("/proc/thread-self/net/" + name); err == nil { // without this file, CountInUse fails or counts only the other IP version
				c.sockstatFiles = append(c.sockstatFiles, f)
			}
		}
		return nil
	}
	return c, RunInNamespace(ns, open)
}

// SetFilter lets a function change each socket before List or Refresh visits it, or skip it by returning false. Call it
// before any other method.
func (c *DiagConn) SetFilter(filter func(*Socket) bool) { c.filter = filter }

// SetDestroyFallback sets what Destroy calls if the kernel can't close connections. The function may use the DiagConn.
// Call SetDestroyFallback before any other method.
func (c *DiagConn) SetDestroyFallback(f func(context.Context, Socket) error) { c.destroyFallback = f }

// passFilter applies the filter to a socket, and reports whether to visit it. The filter gets a pointer to c.filtered,
// because a pointer to s would cost an allocation for each socket.
func (c *DiagConn) passFilter(s Socket) (Socket, bool) {
	c.filtered = s
	if c.filter != nil && !c.filter(&c.filtered) {
		return s, false
	}
	return c.filtered, true
}

// Close closes the connection to the kernel.
func (c *DiagConn) Close() error {
	for _, f := range c.sockstatFiles {
		_ = f.Close() // ignore the error, because nothing was written to the file
	}
	return c.close()
}

// CountInUse returns the number of TCP sockets in the namespace, except those in the state TIME_WAIT.
// This is cheap, because the kernel keeps this number.
func (c *DiagConn) CountInUse() (int, error) {
	c.lock()
	defer c.unlock()
	if len(c.sockstatFiles) == 0 {
		return 0, fmt.Errorf("read how many sockets there are: %w", os.ErrNotExist)
	}
	sum := 0
	for _, f := range c.sockstatFiles {
		n, err := c.readSockstat(f)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// FamiliesInUse returns the IP versions that may have TCP sockets in the namespace. To list the sockets of
// one version, the kernel scans those of the whole machine, so skipping an unused version saves time.
func (c *DiagConn) FamiliesInUse() (used []Family) {
	c.lock()
	defer c.unlock()
	all := []Family{FamilyIPv4, FamilyIPv6}
	if len(c.sockstatFiles) != len(all) {
		return all
	}
	for i, f := range c.sockstatFiles {
		if n, err := c.readSockstat(f); n > 0 || err != nil {
			used = append(used, all[i])
		}
	}
	return used
}

// readSockstat returns the number of TCP sockets from one of sockstatFiles. The caller holds the lock.
func (c *DiagConn) readSockstat(f *os.File) (int, error) {
	n, err := f.ReadAt(c.buf[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("read how many sockets there are: %w", err)
	}
	return parseSockstatTCPCount(c.buf[:n])
}

// List calls visit for every socket that matches the query, in no particular order. If visit returns an
// error, List returns it. visit must not use the DiagConn.
func (c *DiagConn) List(ctx context.Context, q Query, visit func(Socket) error) error {
	c.lock()
	defer c.unlock()
	states, extensions := uint32(0), uint8(0)
	for _, s := range q.States {
		states |= 1 << s
	}
	if states == 0 {
		states = 1 << Established
	}
	if q.WithTCPInfo {
		extensions = 1 << (attrInetDiagInfo - 1)
	}
	families := q.Families
	if len(families) == 0 {
		families = []Family{FamilyIPv4, FamilyIPv6}
	}
	for _, family := range families {
		err := c.sendRequest(diagRequest{
			messageType: unix.SOCK_DIAG_BY_FAMILY, flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP,
			id: wildcardSocketID(uint8(family), q.LocalPort), stateMask: states, extensionMask: extensions,
		})
		if err != nil {
			return fmt.Errorf("ask for sockets: %w", translateKernelError(err))
		}
		err = c.readListResponse(ctx, q, visit)
		if errors.Is(err, unix.ENOENT) { // the kernel lacks the module for this kind of socket
			err = ErrUnsupported
		}
		if err != nil {
			return fmt.Errorf("list sockets: %w", translateKernelError(err))
		}
	}
	return nil
}

// readListResponse reads the response to a query. It always reads to the end, because the rest would
// otherwise look like the response to the next query.
func (c *DiagConn) readListResponse(ctx context.Context, q Query, visit func(Socket) error) error {
	var stopErr error
	for {
		if stopErr == nil {
			stopErr = ctx.Err()
		}
		done, err := c.receive(func(m netlinkMessage) error {
			s, err := parseSocket(m.body)
			if err != nil {
				return err
			}
			// Old kernels don't filter by port.
			if s, isShown := c.passFilter(s); isShown && stopErr == nil && (q.LocalPort == 0 || s.Local.Port() == q.LocalPort) {
				stopErr = visit(s)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if done {
			return stopErr
		}
	}
}

// Refresh calls visit with the current state of each given socket that is still established or listens, in the given
// order. It is much cheaper than List. visit must not use the DiagConn.
func (c *DiagConn) Refresh(ctx context.Context, connections []Socket, visit func(Socket)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.lookUpSockets(ctx, len(connections), func(i int) (socketID, bool) {
		return connections[i].id, connections[i].id.hasValidCookie()
	}, func(_ int, s Socket) {
		if s.State == Established || s.State == Listen {
			visit(s)
		}
	})
}

// Find calls visit for each path that has a socket in any state, with the index of the path. The socket's local address
// is the path's source. visit must not use the DiagConn.
func (c *DiagConn) Find(ctx context.Context, paths []Path, visit func(int, Socket)) error {
	return c.lookUpSockets(ctx, len(paths), func(i int) (socketID, bool) {
		return socketIDOf(paths[i]), paths[i].isValid()
	}, func(i int, s Socket) {
		if s.State != Listen { // the kernel falls back to the listener of the port
			visit(i, s)
		}
	})
}

// lookUpSockets asks for count sockets. It skips those for which idOf returns false.
func (c *DiagConn) lookUpSockets(ctx context.Context, count int, idOf func(int) (socketID, bool), visit func(int, Socket)) error {
	err := c.lookUp(ctx, count, func(b []byte, i int, seq uint32) []byte {
		id, isValid := idOf(i)
		if !isValid {
			return b
		}
		r := diagRequest{messageType: unix.SOCK_DIAG_BY_FAMILY, flags: unix.NLM_F_REQUEST, id: id, stateMask: 1 << Established, extensionMask: 1 << (attrInetDiagInfo - 1)}
		return r.appendTo(b, seq)
	}, func(i int, body []byte) error {
		s, err := parseSocket(body)
		if s, isShown := c.passFilter(s); err == nil && isShown {
			visit(i, s)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("look at connections: %w", err)
	}
	return nil
}

// Destroy closes a connection. The other side gets a reset, and the socket's own process the error
// ECONNABORTED. Destroy returns ErrSocketGone if the connection has already ended.
func (c *DiagConn) Destroy(ctx context.Context, s Socket) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.State == Listen {
		return fmt.Errorf("destroy the socket %v: %w", s.Local, ErrNotConnected)
	}
	// Without a socket cookie in the request, the kernel could close the listening socket instead.
	if !s.id.hasValidCookie() {
		return fmt.Errorf("destroy the connection of %v: %w", s.Remote, ErrSocketGone)
	}
	err := c.destroy(s.id)
	if errors.Is(err, ErrDestroyUnsupported) && c.destroyFallback != nil {
		err = c.destroyFallback(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("destroy the connection of %v: %w", s.Remote, err)
	}
	return nil
}

// EndTimeWait removes a socket that is bound to an interface, and has ended in the state TIME_WAIT. Its addresses are then
// free at once. That needs Linux 6.0.
func (c *DiagConn) EndTimeWait(p Path, interfaceIndex int, cookie uint64) error {
	id := socketIDOf(p)
	binary.NativeEndian.PutUint32(id.raw[socketIDSize-12:], uint32(interfaceIndex))
	binary.NativeEndian.PutUint64(id.raw[socketIDSize-8:], cookie)
	return c.destroy(id)
}

// destroy asks the kernel to close a socket.
func (c *DiagConn) destroy(id socketID) error {
	c.lock()
	defer c.unlock()
	err := c.sendRequest(diagRequest{messageType: unix.SOCK_DESTROY, flags: unix.NLM_F_REQUEST | unix.NLM_F_ACK, id: id, stateMask: 1 << Established})
	if err == nil {
		err = c.receiveAll(discardMessage)
	}
	switch {
	case errors.Is(err, unix.ENOENT):
		return ErrSocketGone
	case errors.Is(err, unix.EOPNOTSUPP):
		return ErrDestroyUnsupported
	}
	return translateKernelError(err)
}

// CheckDestroySupport returns ErrDestroyUnsupported if this kernel can't close connections, and there is no fallback.
// To find out, it tries to close a socket that doesn't exist, which needs no privileges.
func (c *DiagConn) CheckDestroySupport() error {
	// A kernel that can't list sockets gives the same error as one that doesn't find the socket.
	if err := c.List(context.Background(), Query{LocalPort: 1, States: []State{Listen}, Families: []Family{FamilyIPv4}}, func(Socket) error { return nil }); err != nil {
		return err
	}
	nonexistent := wildcardSocketID(familyIPv4, 1)
	nonexistent.raw[socketIDSize-1] = 1 // no socket has this cookie
	err := c.destroy(nonexistent)
	if errors.Is(err, ErrSocketGone) || errors.Is(err, ErrDestroyUnsupported) && c.destroyFallback != nil {
		return nil
	}
	return err
}

// translateKernelError maps kernel errors to the errors of this package.
func translateKernelError(err error) error {
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("%w (%w)", ErrNotPermitted, err)
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENOSYS):
		return ErrUnsupported
	}
	return err
}

func (c *DiagConn) sendRequest(r diagRequest) error {
	c.seq++
	return c.send(r.appendTo(c.buf[:0], c.seq))
}
