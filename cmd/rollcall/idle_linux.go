package main

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// defaultTimerSlack is that of Linux: see PR_SET_TIMERSLACK(2const).
const defaultTimerSlack = 50 * time.Microsecond

func cpuTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // it fails only for an unknown clock
	return time.Duration(t.Nano())
}

// loosenTimers sets the timer slack of all threads. New threads inherit it. It fails in a program with cgo.
func loosenTimers(isLoose bool) error {
	slack := defaultTimerSlack
	if isLoose {
		slack = timerSlack
	}
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack), 0); errno != 0 {
		return errno
	}
	return nil
}
