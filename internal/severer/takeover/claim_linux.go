package takeover

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// usualReadSize is how much most servers read at once. They get all of a smaller request, or none of it.
const usualReadSize = 4 << 10

// claim empties the old socket. Reading decides which side gets the request, because the kernel gives each byte to
// one reader. So the request can't run twice.
func claim(old int, at Point, unread []byte) error {
	if len(unread) == 0 {
		_, _, err := inspect(old, at)
		return err
	}
	flags, err := unix.FcntlInt(uintptr(old), unix.F_GETFL, 0)
	if err != nil {
		return os.NewSyscallError("fcntl", err)
	}
	read := readOnce
	// On a blocking socket, splice would wait for ever if a thread that is already in recv took all bytes.
	if len(unread) > usualReadSize && flags&unix.O_NONBLOCK != 0 {
		read = readExclusively
	}
	switch n, err := read(old, at, unread); {
	case n == len(unread):
		return nil
	case n > 0:
		return ErrTorn
	case err != nil:
		return err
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

// readOnce races with the server. If that reads a part between the check and the read, the request is lost.
func readOnce(old int, at Point, unread []byte) (int, error) {
	if !isUntouched(old, at, len(unread)) {
		return 0, nil
	}
	n, _, _ := unix.Recvfrom(old, unread, unix.MSG_DONTWAIT) // it fails if the server has taken all bytes
	return max(n, 0), nil
}

// readExclusively locks the server out between the check and the read. In repair mode, the kernel refuses recv, but
// allows splice. A refusal costs nothing if the server has read nothing, because it then loses the connection anyway.
// So it takes two races to lose the request: the server reads just after the first check, and again during the second.
func readExclusively(old int, at Point, unread []byte) (n int, err error) {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return 0, os.NewSyscallError("pipe", err)
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	reuse, err := unix.GetsockoptInt(old, unix.SOL_SOCKET, unix.SO_REUSEADDR)
	if err != nil || !isUntouched(old, at, len(unread)) {
		return 0, os.NewSyscallError("getsockopt", err)
	}
	if err := setRepair(old, unix.TCP_REPAIR_ON); err != nil {
		return 0, os.NewSyscallError("set TCP_REPAIR", err)
	}
	if size, _ := unix.IoctlGetInt(old, unix.SIOCINQ); size == len(unread) {
		n, err = readThroughPipe(old, pipe, unread)
	}
	// The end of repair mode clears SO_REUSEADDR.
	return n, errors.Join(err, setRepair(old, unix.TCP_REPAIR_OFF_NO_WP), unix.SetsockoptInt(old, unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse))
}

func isUntouched(old int, at Point, size int) bool {
	_, unread, err := inspect(old, at)
	return err == nil && unread == size
}

// readThroughPipe reads until the buffer is full, or the socket is empty.
func readThroughPipe(fd int, pipe [2]int, buffer []byte) (n int, err error) {
	for n < len(buffer) {
		moved, err := unix.Splice(fd, nil, pipe[1], nil, len(buffer)-n, unix.SPLICE_F_NONBLOCK)
		if moved == 0 || errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil {
			return n, os.NewSyscallError("splice", err)
		}
		read, err := unix.Read(pipe[0], buffer[n:])
		if err != nil {
			return n, os.NewSyscallError("read the pipe", err)
		}
		n += read
	}
	return n, nil
}
