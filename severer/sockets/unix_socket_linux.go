package sockets

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// ListUnix calls visit for each UnixSocket in the namespace of c. It finds none if the kernel lacks the module
// unix_diag. visit must not use the DiagConn.
func (c *DiagConn) ListUnix(visit func(UnixSocket)) error {
	c.lock()
	defer c.unlock()
	c.seq++
	err := c.send(appendUnixRequest(c.buf[:0], unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_REQUEST|unix.NLM_F_DUMP, c.seq))
	if err == nil {
		err = c.receiveAll(func(m netlinkMessage) error {
			s, isUnixSocket, err := parseUnixSocket(m.body)
			if isUnixSocket {
				visit(s)
			}
			return err
		})
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("list Unix sockets: %w", translateKernelError(err))
	}
	return nil
}
