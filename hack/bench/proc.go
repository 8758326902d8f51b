//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// residentMemoryBytes returns the resident memory of a process in bytes. It excludes file-backed pages, which
// are mostly the binary, because the kernel can evict and reload them at any time.
func residentMemoryBytes(pid int) (int64, error) { return statusBytes(pid, "RssAnon") }

// peakMemoryBytes returns the most resident memory that a process has had, with its file-backed pages.
func peakMemoryBytes(pid int) (int64, error) { return statusBytes(pid, "VmHWM") }

func statusBytes(pid int, field string) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range bytes.Lines(b) {
		if kb, ok := strings.CutPrefix(string(line), field+":"); ok {
			n, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(kb), "kB")), 10, 64)
			return n << 10, err
		}
	}
	return 0, fmt.Errorf("process %d has no %s", pid, field)
}

// processCPUTime returns the CPU time of all threads of a process.
func processCPUTime(pid int) time.Duration {
	var ts unix.Timespec
	const schedClock = 2
	if unix.ClockGettime(int32(^pid<<3|schedClock), &ts) != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}

func epollPwait2(ep int, events []unix.EpollEvent, timeout *unix.Timespec) (int, error) {
	n, _, errno := unix.Syscall6(unix.SYS_EPOLL_PWAIT2, uintptr(ep), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), uintptr(unsafe.Pointer(timeout)), 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// describeMachine returns a description of this machine for the table of results.
func describeMachine() string {
	var u unix.Utsname
	_ = unix.Uname(&u)
	model, cpus := "", 0
	if b, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range bytes.Lines(b) {
			name, value, _ := strings.Cut(string(line), ":")
			switch strings.TrimSpace(name) {
			case "processor":
				cpus++
			case "model name":
				model = strings.TrimSpace(value)
			}
		}
	}
	return fmt.Sprintf("%d × %s, Linux %s", cpus, model, unix.ByteSliceToString(u.Release[:]))
}
