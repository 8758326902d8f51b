package sockets

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Answering connects to all addresses at once, from a network namespace. It returns those whose kernel
// accepts or refuses the connection within a time. Nil means the namespace of the caller.
//
// A net.Dialer would need a thread in the namespace for each address.
func Answering(ns *os.File, addresses []netip.AddrPort, within time.Duration) (answering []netip.AddrPort, err error) {
	fds := make([]int, 0, len(addresses))
	defer func() {
		for _, fd := range fds {
			_ = unix.Close(fd)
		}
	}()
	waiting := make([]unix.PollFd, len(addresses))
	err = Do(ns, func() error {
		for i, a := range addresses {
			family, to := socketAddress(a)
			fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			fds = append(fds, fd)
			waiting[i] = unix.PollFd{Fd: int32(fd), Events: unix.POLLOUT}
			if err := unix.Connect(fd, to); err != nil && !errors.Is(err, unix.EINPROGRESS) {
				waiting[i].Fd = -1 // there is no route; poll ignores the entry
			}
		}
		return nil
	})
	for deadline := time.Now().Add(within); err == nil && len(answering) < len(addresses) && time.Now().Before(deadline); {
		if _, err = unix.Poll(waiting, int(time.Until(deadline).Milliseconds())+1); errors.Is(err, unix.EINTR) {
			err = nil
			continue
		}
		for i := range waiting {
			if waiting[i].Revents == 0 {
				continue
			}
			waiting[i].Fd = -1
			if result, err := unix.GetsockoptInt(fds[i], unix.SOL_SOCKET, unix.SO_ERROR); err == nil && answered(unix.Errno(result)) {
				answering = append(answering, addresses[i])
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("check which addresses answer: %w", err)
	}
	return answering, nil
}

// answered tells whether the result of an attempt to connect comes from the other side.
func answered(result unix.Errno) bool {
	return result == 0 || result == unix.ECONNREFUSED || result == unix.ECONNRESET || result == unix.EPIPE
}

func socketAddress(a netip.AddrPort) (family int, address unix.Sockaddr) {
	if a.Addr().Is4() {
		return unix.AF_INET, &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return unix.AF_INET6, &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
