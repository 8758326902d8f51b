package takeover

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// killTimer kills this process when it expires. See timer_create(2).
type killTimer struct{ id int32 }

// sigevent is the kernel's struct sigevent. Its zero value of notify is SIGEV_SIGNAL.
type sigevent struct {
	value          uintptr
	signal, notify int32
	_              [56 - unsafe.Sizeof(uintptr(0))]byte
}

// newKillTimer returns a killTimer that doesn't run yet.
func newKillTimer() (*killTimer, error) {
	t, event := &killTimer{}, sigevent{signal: int32(unix.SIGKILL)}
	if _, _, errno := unix.RawSyscall(unix.SYS_TIMER_CREATE, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&t.id))); errno != 0 {
		return nil, os.NewSyscallError("timer_create", errno)
	}
	return t, nil
}

// Reset makes the timer expire after d. Zero stops it.
func (t *killTimer) Reset(d time.Duration) {
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
	// The call fails only for a closed timer.
	_, _, _ = unix.RawSyscall6(unix.SYS_TIMER_SETTIME, uintptr(t.id), 0, uintptr(unsafe.Pointer(&setting)), 0, 0, 0)
}

// Close stops and frees the timer.
func (t *killTimer) Close() {
	_, _, _ = unix.RawSyscall(unix.SYS_TIMER_DELETE, uintptr(t.id), 0, 0) // it fails only for a closed timer
}
