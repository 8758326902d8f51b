package prober

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// delayHandshakeAck makes the kernel send the last packet of the TCP handshake together with the first
// request. So the server accepts the connection only when there is something to read, and no worker waits for
// a slow probe. After 200 ms the kernel sends the packet alone.
func delayHandshakeAck(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0) // if this fails, the kernel just sends the handshake's ACK at once
	})
}
