package takeover

import (
	"errors"
	"net"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// maxAcceptWait is how long Accept may block.
const maxAcceptWait = 100 * time.Millisecond

// Accept takes the oldest connection from the queue of another process's listening socket. It returns ErrChanged if the
// queue is empty. Closing the returned connection resets it.
func Accept(listener Socket) (*net.TCPConn, error) {
	var accepted int
	err := listener.withCopy(func(fd int) (err error) {
		if !isReadable(fd) {
			return ErrChanged
		}
		accepted, err = acceptOrGiveUp(fd)
		return err
	})
	if err != nil {
		return nil, err
	}
	defer unix.Close(accepted)
	if err := resetOnClose(accepted); err != nil {
		return nil, err
	}
	return NewConn(accepted)
}

// acceptOrGiveUp accepts a connection within maxAcceptWait. After ErrChanged, the caller can only close the listener.
//
// The call blocks if the socket is in blocking mode, and its application has taken the connection first. It would then
// keep the port open even after the application's end. The mode and the timeout belong to the application, so only a
// signal can end the call. The kernel then repeats the call, which fails because the descriptor has been replaced.
func acceptOrGiveUp(listener int) (int, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread, gaveUp := unix.Gettid(), make(chan struct{})
	timer := time.AfterFunc(maxAcceptWait, func() {
		defer close(gaveUp)
		// Go keeps the standard input open, and ignores SIGURG. So neither call fails.
		_, _ = unix.Dup3(unix.Stdin, listener, unix.O_CLOEXEC), unix.Tgkill(unix.Getpid(), thread, unix.SIGURG)
	})
	fd, err := accept(listener)
	isLate := !timer.Stop()
	if isLate {
		<-gaveUp
	}
	if err != nil && isLate || errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ECONNABORTED) {
		return -1, ErrChanged
	}
	return fd, os.NewSyscallError("accept", err)
}

// accept makes only one system call. unix.Accept4 also asks the listener for its protocol, and closes the new connection
// if acceptOrGiveUp has replaced the listener's descriptor by then.
func accept(listener int) (int, error) {
	fd, _, errno := unix.Syscall6(unix.SYS_ACCEPT4, uintptr(listener), 0, 0, unix.SOCK_CLOEXEC, 0, 0)
	if errno != 0 {
		return -1, errno
	}
	return int(fd), nil
}
