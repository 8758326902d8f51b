package prober

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// delayHandshakeAck makes the kernel send the final ACK of the TCP handshake together with the first request.
// The application then accepts the connection only when there is something to read, so none of its workers has to
// wait for a slow probe. If no request is written within 200 ms, the kernel sends the ACK alone.
func delayHandshakeAck(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0) // if this fails, the kernel just sends the handshake's ACK at once
	})
}
