package takeover

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Insert adds a few bytes to what another process sends on its socket. It returns ErrChanged unless that process has
// written exactly the given number of bytes. Call it only within WhilePaused, for all processes that hold the socket.
func Insert(fd int, written uint64, data []byte) error {
	before, beforeErr := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	info, infoErr := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	after, afterErr := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	switch err := errors.Join(beforeErr, infoErr, afterErr); {
	case err != nil:
		return fmt.Errorf("read the socket's counters: %w", err)
	case info.State != unix.BPF_TCP_ESTABLISHED, before != after, info.Bytes_acked+uint64(after) != written:
		return ErrChanged
	case info.Notsent_bytes > 0: // the kernel could take only a part of the data
		return ErrChanged
	}
	switch n, err := unix.SendmsgN(fd, data, nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL); {
	case errors.Is(err, unix.EAGAIN):
		return ErrChanged
	case err != nil:
		return os.NewSyscallError("sendmsg", err)
	case n < len(data): // only a kernel without memory does that. The server's next bytes must not follow
		disconnect(fd)
		return ErrTorn
	}
	return nil
}
