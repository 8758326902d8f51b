package takeover

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Insert adds a few bytes to what another process sends on its socket. It returns ErrChanged unless that process has
// written exactly the given number of bytes. Call it only within WhileSuspended, for all processes that hold the
// socket.
func Insert(s Socket, written uint64, data []byte) error {
	return s.withPlainCopy(func(fd int) error { return insert(fd, written, data) })
}

func insert(fd int, written uint64, data []byte) error {
	// The application has written the acknowledged bytes plus those in the send queue. An acknowledgement between the calls
	// would falsify that sum, so the queue is read twice.
	before, beforeErr := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	info, infoErr := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	after, afterErr := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	switch err := errors.Join(beforeErr, infoErr, afterErr); {
	case err != nil:
		return fmt.Errorf("read the socket's counters: %w", err)
	case info.State != unix.BPF_TCP_ESTABLISHED, before != after, info.Bytes_acked+uint64(after) != written:
		return ErrChanged
	// While earlier bytes are still unsent, the kernel might accept only a part of the data.
	case info.Notsent_bytes > 0:
		return ErrChanged
	}
	switch n, err := unix.SendmsgN(fd, data, nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL); {
	case errors.Is(err, unix.EAGAIN):
		return ErrChanged
	case err != nil:
		return os.NewSyscallError("sendmsg", err)
	// This happens only if the kernel is out of memory. The application's next bytes must not follow the incomplete data,
	// so the connection has to end.
	case n < len(data):
		disconnect(fd)
		return ErrTorn
	}
	return nil
}
