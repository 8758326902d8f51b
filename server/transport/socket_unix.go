//go:build unix

package transport

import (
	"errors"
	"syscall"
)

// errUnsupportedOS is nil because connections work on this operating system.
var errUnsupportedOS error

// readNonblocking reads the bytes that have arrived. It returns syscall.EAGAIN if there are none.
func readNonblocking(fd uintptr, b []byte) (n int, err error) {
	for {
		if n, err = syscall.Read(int(fd), b); !errors.Is(err, syscall.EINTR) {
			return n, err
		}
	}
}

// isAtEOF reports whether everything was read, and the other end has closed the connection.
func isAtEOF(fd uintptr) bool {
	var next [1]byte
	n, _, err := syscall.Recvfrom(int(fd), next[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	return err == nil && n == 0 || errors.Is(err, syscall.ECONNRESET)
}

// writeNonblocking writes as much as the kernel takes at once. It returns syscall.EAGAIN if that is nothing.
func writeNonblocking(fd uintptr, b []byte) (n int, err error) {
	for {
		if n, err = syscall.Write(int(fd), b); !errors.Is(err, syscall.EINTR) {
			return n, err
		}
	}
}
