package sockets

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// ReachableAddresses dials all addresses at once from the network namespace ns. It returns the addresses
// whose kernel accepts or refuses the connection within timeout. A nil ns means the namespace of the caller.
//
// It uses raw system calls, because a net.Dialer would need a thread in the namespace for each address.
func ReachableAddresses(ns *os.File, addresses []netip.AddrPort, timeout time.Duration) (reachable []netip.AddrPort, err error) {
	fds := make([]int, 0, len(addresses))
	defer func() {
		for _, fd := range fds {
			_ = unix.Close(fd)
		}
	}()
	pollFDs := make([]unix.PollFd, len(addresses))
	err = RunInNamespace(ns, func() error {
		for i, a := range addresses {
			family, to := socketAddress(a)
			fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			fds = append(fds, fd)
			pollFDs[i] = unix.PollFd{Fd: int32(fd), Events: unix.POLLOUT}
			if err := unix.Connect(fd, to); err != nil && !errors.Is(err, unix.EINPROGRESS) {
				pollFDs[i].Fd = -1 // there is no route; poll ignores the entry
			}
		}
		return nil
	})
	for deadline := time.Now().Add(timeout); err == nil && len(reachable) < len(addresses) && time.Now().Before(deadline); {
		if _, err = unix.Poll(pollFDs, int(time.Until(deadline).Milliseconds())+1); errors.Is(err, unix.EINTR) {
			err = nil
			continue
		}
		for i := range pollFDs {
			if pollFDs[i].Revents == 0 {
				continue
			}
			pollFDs[i].Fd = -1
			if result, err := unix.GetsockoptInt(fds[i], unix.SOL_SOCKET, unix.SO_ERROR); err == nil && isResponseFromRemoteHost(unix.Errno(result)) {
				reachable = append(reachable, addresses[i])
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("check which addresses answer: %w", err)
	}
	return reachable, nil
}

// isResponseFromRemoteHost reports whether the result of a connect call comes from the remote host.
func isResponseFromRemoteHost(result unix.Errno) bool {
	return result == 0 || result == unix.ECONNREFUSED || result == unix.ECONNRESET || result == unix.EPIPE
}

func socketAddress(a netip.AddrPort) (family int, address unix.Sockaddr) {
	if a.Addr().Is4() {
		return unix.AF_INET, &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return unix.AF_INET6, &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
