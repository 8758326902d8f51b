package takeover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Socket is a socket that another process holds.
type Socket struct {
	// MainProcess is the first process of the holder's container.
	MainProcess     int
	process, number int
	inode           uint32
}

// withCopy calls use with a copy of the descriptor. It returns ErrChanged if the process has closed the socket. The
// copy shares flags such as O_NONBLOCK with the process. Don't wrap it in an os.File, which can change that flag.
//
// use must be quick, and may wake the application only once. If the application closes the socket, epoll still reports
// its events until the copy is closed too. An application may have freed the memory that such an event points to.
func (s Socket) withCopy(use func(fd int) error) error {
	pidfd, err := openProcess(s.process)
	if err != nil {
		return err
	}
	defer unix.Close(pidfd)
	fd, err := unix.PidfdGetfd(pidfd, s.number, 0)
	if errors.Is(err, unix.EBADF) || errors.Is(err, unix.ESRCH) {
		return ErrChanged
	} else if err != nil {
		return os.NewSyscallError("pidfd_getfd", err)
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	if unix.Fstat(fd, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFSOCK || stat.Ino != uint64(s.inode) {
		return ErrChanged
	}
	return use(fd)
}

// withPlainCopy is like withCopy, but returns ErrMultipath unless the socket has plain TCP.
func (s Socket) withPlainCopy(use func(fd int) error) error {
	return s.withCopy(func(fd int) error {
		if protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL); protocol != unix.IPPROTO_TCP {
			return ErrMultipath
		}
		return use(fd)
	})
}

func openProcess(id int) (pidfd int, err error) {
	if pidfd, err = unix.PidfdOpen(id, 0); errors.Is(err, unix.ESRCH) {
		return -1, ErrChanged
	}
	return pidfd, os.NewSyscallError("pidfd_open", err)
}

// LifetimeOf returns a context that ends with a process, or with ctx. It returns ErrChanged if the process has already
// ended.
func LifetimeOf(ctx context.Context, process int) (context.Context, error) {
	fd, err := openProcess(process)
	if err != nil {
		return nil, err
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	ctx, end := context.WithCancel(ctx)
	pidfd := os.NewFile(uintptr(fd), "process")
	context.AfterFunc(ctx, func() { pidfd.Close() })
	raw, _ := pidfd.SyscallConn() // it fails only for a nil file
	go func() {
		defer end()
		_ = raw.Read(func(fd uintptr) bool { return isReadable(int(fd)) }) // it fails when the file is closed
	}()
	return ctx, nil
}

func isReadable(fd int) bool {
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return n > 0
}

// Check returns an error if this process can't copy the sockets of the processes in procDir.
func Check(procDir string) error {
	if self, err := os.Readlink(procDir + "/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return errors.New("the severer can't reach the processes of its node: it needs hostPID and the node's /proc")
	}
	// Read Yama's setting, because the test call below names no real process, and so Yama doesn't refuse it. Without
	// Yama, the file is missing.
	if scope, _ := os.ReadFile(procDir + "/sys/kernel/yama/ptrace_scope"); strings.TrimSpace(string(scope)) == "3" {
		return errors.New("the node forbids reaching into other processes: kernel.yama.ptrace_scope must be below 3")
	}
	if _, err := unix.PidfdGetfd(-1, 0, 0); !errors.Is(err, unix.EBADF) {
		return fmt.Errorf("pidfd_getfd needs Linux 5.6, and a seccomp profile that allows it: %w", err)
	}
	return nil
}
