package takeover

import (
	"errors"

	"golang.org/x/sys/unix"
)

// claim copies the unread bytes of the old socket into unread, and then takes them from the application.
func claim(old int, at Point, unread []byte) error {
	if len(unread) == 0 {
		_, _, err := inspect(old, at)
		return err
	}
	copied, _, _ := unix.Recvfrom(old, unread, unix.MSG_PEEK|unix.MSG_DONTWAIT) // it fails if the application has read all bytes
	if _, size, err := inspect(old, at); err != nil || size != len(unread) || copied != size {
		return ErrChanged
	}
	return consume(old, unread, at.Harmless)
}

// consume removes bytes from the old socket, of which the caller has a copy. That decides whether the application or
// the severer gets the request: the kernel gives each byte to only one reader, so the request can't run twice. If the
// application has just read a part that it could act on, neither may serve the request, and consume returns ErrTorn.
func consume(old int, unread []byte, harmless int) error {
	// With MSG_TRUNC, TCP discards the bytes and doesn't write to the buffer: see tcp(7).
	switch removed, _, _ := unix.Recvfrom(old, unread, unix.MSG_TRUNC|unix.MSG_DONTWAIT); {
	case removed <= 0:
		return ErrChanged
	case len(unread)-removed > harmless:
		return ErrTorn
	}
	return nil
}

// seal makes sure that the old socket has received nothing beyond the claimed bytes, and never will. Take has already
// cut that socket off from the network. But another CPU may have looked the socket up for a packet just before, and may
// still deliver the packet. After shutdown, the kernel delivers no more data and keeps the counters, so Bytes_received
// is final.
//
// The shutdown also tells the application that the connection has ended. Its FIN can't leave, so the socket must not
// linger when the application closes it.
func seal(old int, received uint64) error {
	shutdownErr := errors.Join(resetOnClose(old), unix.Shutdown(old, unix.SHUT_RDWR))
	if info, err := unix.GetsockoptTCPInfo(old, unix.IPPROTO_TCP, unix.TCP_INFO); shutdownErr != nil || err != nil || info.Bytes_received != received {
		return ErrTorn
	}
	return nil
}
