package transport

import "golang.org/x/sys/unix"

// maxReservedDescriptors limits reserveDescriptors. The kernel takes 8 bytes for each descriptor.
const maxReservedDescriptors = 1 << 20

// reserveDescriptors makes room for n descriptors in the kernel's table of this process, or for as
// many as the process may open.
//
// Linux doubles the table when it is full. In a process with threads, it then waits for an RCU grace
// period (expand_fdtable in fs/file.c). An event loop that accepts a connection would answer no
// client for that time, which is tens of milliseconds. The table never shrinks.
//
// The server also works without the room, so errors are ignored.
func reserveDescriptors(n int) {
	var files unix.Rlimit
	if n <= 0 || unix.Getrlimit(unix.RLIMIT_NOFILE, &files) != nil {
		return
	}
	low, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return
	}
	defer unix.Close(low)
	last := int(min(uint64(n), files.Cur, maxReservedDescriptors)) - 1
	if high, err := unix.FcntlInt(uintptr(low), unix.F_DUPFD_CLOEXEC, last); err == nil {
		unix.Close(high)
	}
}
