//go:build unix

package service

import (
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// SetListenBacklog limits how many connections can wait in the kernel until the server accepts them. Go's default is
// so high that a few hundred clients would never reach it.
func SetListenBacklog(l *net.TCPListener, queue int) error {
	raw, err := l.SyscallConn()
	if err != nil {
		return fmt.Errorf("the queue of %s: %w", l.Addr(), err)
	}
	var listenErr error
	if err := raw.Control(func(fd uintptr) { listenErr = unix.Listen(int(fd), queue) }); err != nil {
		return fmt.Errorf("the queue of %s: %w", l.Addr(), err)
	}
	if listenErr != nil {
		return fmt.Errorf("the queue of %s: listen: %w", l.Addr(), listenErr)
	}
	return nil
}
