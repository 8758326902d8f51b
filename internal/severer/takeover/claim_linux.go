package takeover

import (
	"golang.org/x/sys/unix"
)

// claim empties the old socket. Reading decides which side gets the request, because the kernel gives each byte to
// one reader. So the request can't run twice. It is lost if the server reads a part between the check and the read.
func claim(old int, at Point, unread []byte) error {
	if len(unread) == 0 {
		_, _, err := inspect(old, at)
		return err
	}
	if _, size, err := inspect(old, at); err != nil || size != len(unread) {
		return ErrChanged
	}
	switch n, _, _ := unix.Recvfrom(old, unread, unix.MSG_DONTWAIT); { // it fails if the server has taken all bytes
	case n == len(unread):
		return nil
	case n > 0:
		return ErrTorn
	}
	return ErrChanged
}

// seal proves that the server gets no more bytes. Another processor may have found the old socket for a packet before
// that lost its network. After shutdown, the kernel delivers no data, and keeps the counters.
func seal(old int, received uint64) error {
	shutdownErr := unix.Shutdown(old, unix.SHUT_RDWR)
	if info, err := unix.GetsockoptTCPInfo(old, unix.IPPROTO_TCP, unix.TCP_INFO); shutdownErr != nil || err != nil || info.Bytes_received != received {
		return ErrTorn
	}
	return nil
}
