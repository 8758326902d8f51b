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

// Process is another process of this node.
type Process struct {
	pidfd *os.File
	// Lifetime ends with the process, or with the context of OpenProcess.
	Lifetime context.Context
}

// OpenProcess opens the process with a PID, and closes it when its Lifetime ends. It returns ErrChanged if the process
// has already ended.
func OpenProcess(ctx context.Context, id int) (*Process, error) {
	fd, err := unix.PidfdOpen(id, 0)
	if errors.Is(err, unix.ESRCH) {
		return nil, ErrChanged
	} else if err != nil {
		return nil, os.NewSyscallError("pidfd_open", err)
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	ctx, end := context.WithCancel(ctx)
	p := &Process{os.NewFile(uintptr(fd), "process"), ctx}
	context.AfterFunc(ctx, func() { p.pidfd.Close() })
	raw, _ := p.pidfd.SyscallConn() // it fails only for a nil file
	go func() {
		defer end()
		_ = raw.Read(func(fd uintptr) bool { // it fails when the file is closed
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			return n > 0
		})
	}()
	return p, nil
}

// Socket copies the descriptor with the given number from the process. It returns ErrChanged unless that descriptor is
// the socket with the given inode. The copy shares flags such as O_NONBLOCK with the process. Don't wrap it in an
// os.File, which can change that flag.
func (p *Process) Socket(number int, inode uint32) (fd int, err error) {
	raw, _ := p.pidfd.SyscallConn() // it fails only for a nil file
	isClosed := raw.Control(func(pidfd uintptr) { fd, err = unix.PidfdGetfd(int(pidfd), number, 0) }) != nil
	if isClosed || errors.Is(err, unix.EBADF) || errors.Is(err, unix.ESRCH) {
		return -1, ErrChanged
	} else if err != nil {
		return -1, os.NewSyscallError("pidfd_getfd", err)
	}
	var stat unix.Stat_t
	if unix.Fstat(fd, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFSOCK || stat.Ino != uint64(inode) {
		unix.Close(fd)
		return -1, ErrChanged
	}
	return fd, nil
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
