// Package testport reserves ports for the servers that tests start.
//
// It isn't enough to listen on a port and close it again. Another test can then take the port. The listener can
// also outlive Close, while a new child process or a reader of /proc refers to it.
//
// So a reservation is a socket that is bound, but never listens. A server with SO_REUSEADDR can listen beside it,
// and nearly all servers set that option. So can a server with SO_REUSEPORT, such as FlashMQ.
package testport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel assigns ports from 32768 on. Below that, no UDP socket gets a reserved number by chance.
const minPort, maxPort = 10_000, 20_000

// For returns a port that no other test gets until this one ends. It also stays reserved while its server is down.
func For(t testing.TB) int {
	t.Helper()
	port, release, err := reserveAny()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return port
}

// Reserve is like For, but keeps the port until the process ends.
func Reserve() (int, error) {
	port, _, err := reserveAny()
	return port, err
}

// HasListener connects to a loopback address to find out. It is for a server that needs a certain port.
func HasListener(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

func reserveAny() (port int, release func(), err error) {
	for range 100 {
		port = minPort + rand.N(maxPort-minPort)
		if release, err = reserve(port); err == nil {
			return port, release, nil
		}
	}
	return 0, nil, fmt.Errorf("reserving a port: %w", err)
}

func reserve(port int) (release func(), err error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(fd)
	release = func() { _ = syscall.Close(fd) }
	// The order matters. Without SO_REUSEADDR, Bind fails if any socket has the port, even another reservation.
	if err = syscall.Bind(fd, &syscall.SockaddrInet4{Port: port}); err == nil {
		err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1))
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}
