package hungprocess

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
)

// waitKind is what a thread waits for.
type waitKind int

const (
	// hiddenWait means that the thread sleeps, and the kernel doesn't show where.
	hiddenWait waitKind = iota
	// noWait means that the thread runs, or waits for a processor.
	noWait
	epollWait
	// pollWait is poll or select.
	pollWait
	// workWait is a wait for new work in accept or io_uring.
	workWait
	// tcpWait means that the thread blocks while it connects, receives or sends.
	tcpWait
	// otherWait includes locks, timers, files, and threads that are stopped or have ended.
	otherWait
)

// isForNetwork reports whether the thread waits for network events, as an idle application does.
func (k waitKind) isForNetwork() bool { return k == epollWait || k == pollWait || k == workWait }

// isSocketCall reports whether the thread may be blocked on a single connection. poll counts, because blocking database
// drivers wait in it.
func (k waitKind) isSocketCall() bool { return k == pollWait || k == tcpWait }

// waitKindBySyscall maps the numbers of system calls to waitKinds, by architecture. All other calls are otherWait. The
// calls with tcpWait take a file descriptor as their first argument, and count only if that is a TCP socket.
// restart_syscall is hiddenWait, because it doesn't show which call it continues.
var waitKindBySyscall = map[string]map[int]waitKind{
	"amd64": {
		232: epollWait, 281: epollWait, 441: epollWait, // epoll_wait, epoll_pwait, epoll_pwait2
		7: pollWait, 271: pollWait, 23: pollWait, 270: pollWait, // poll, ppoll, select, pselect6
		43: workWait, 288: workWait, 426: workWait, // accept, accept4, io_uring_enter
		0: tcpWait, 19: tcpWait, 45: tcpWait, 47: tcpWait, 299: tcpWait, // read, readv, recvfrom, recvmsg, recvmmsg
		1: tcpWait, 20: tcpWait, 44: tcpWait, 46: tcpWait, 307: tcpWait, // write, writev, sendto, sendmsg, sendmmsg
		40: tcpWait, 42: tcpWait, // sendfile, connect
		219: hiddenWait, // restart_syscall
	},
	"arm64": {
		22: epollWait, 441: epollWait, // epoll_pwait, epoll_pwait2
		73: pollWait, 72: pollWait, // ppoll, pselect6
		202: workWait, 242: workWait, 426: workWait, // accept, accept4, io_uring_enter
		63: tcpWait, 65: tcpWait, 207: tcpWait, 212: tcpWait, 243: tcpWait, // read, readv, recvfrom, recvmsg, recvmmsg
		64: tcpWait, 66: tcpWait, 206: tcpWait, 211: tcpWait, 269: tcpWait, // write, writev, sendto, sendmsg, sendmmsg
		71: tcpWait, 203: tcpWait, // sendfile, connect
		128: hiddenWait, // restart_syscall
	},
}

// readWait returns what a thread of a process waits for.
//
// It prefers the thread's file syscall in /proc to the file wchan. On x86 before Linux 5.16, wchan is always 0 if the
// kernel uses the ORC unwinder. wchan is the fallback, because reading syscall needs the permission to attach to the
// process, which Yama or SELinux can deny.
func (n *NodeProcesses) readWait(processID int, thread procfs.Proc) waitKind {
	dir := filepath.Join(n.dir, strconv.Itoa(processID), "task", strconv.Itoa(thread.PID))
	content, _ := os.ReadFile(filepath.Join(dir, "syscall")) // without it, the wait is hidden
	kind, fd := parseSyscall(string(content), waitKindBySyscall[runtime.GOARCH])
	switch {
	case kind == noWait || kind == otherWait:
		return kind
	case kind == tcpWait && !isTCPSocket(filepath.Join(dir, "fd", strconv.Itoa(fd))):
		return otherWait
	}
	// Check the thread's state too, because a thread that is stopped or frozen still shows its last system call.
	before, _ := thread.Wchan() // empty if the thread runs, or if the kernel hides the name
	stat, _ := thread.Stat()
	switch {
	case stat.State != stateSleeping && stat.State != stateRunning || isFreezerFunction(before):
		return otherWait
	case kind != hiddenWait:
		return kind
	case before != "":
		return waitKindOfFunction(before)
	case stat.State == stateRunning:
		return noWait
	}
	after, _ := thread.Wchan() // read it again, because the thread may have just begun to sleep
	return waitKindOfFunction(after)
}

// parseSyscall parses /proc/PID/syscall. It contains "running", or a number, up to six arguments, the stack pointer
// and the program counter. The number is -1 outside of a system call. fd is the first argument.
func parseSyscall(content string, kinds map[int]waitKind) (kind waitKind, fd int) {
	fields := strings.Fields(content)
	if len(fields) == 1 && fields[0] == "running" {
		return noWait, 0
	}
	if len(fields) < 3 || kinds == nil {
		return hiddenWait, 0
	}
	number, err := strconv.Atoi(fields[0])
	stackPointer, _ := strconv.ParseUint(fields[len(fields)-2], 0, 64)
	// A stack pointer that fits into 32 bits shows a 32-bit program, which has other numbers for its system calls.
	if err != nil || stackPointer>>32 == 0 {
		return hiddenWait, 0
	}
	kind, ok := kinds[number]
	if !ok {
		return otherWait, 0
	}
	argument, _ := strconv.ParseUint(fields[1], 0, 64)
	return kind, int(int32(argument))
}

// waitKindOfFunction returns what a thread waits for, from the name of the kernel function in which it sleeps. It
// matches parts of several names, because the name depends on what the kernel's compiler has inlined.
func waitKindOfFunction(name string) waitKind {
	contains := func(parts ...string) bool {
		for _, part := range parts {
			if strings.Contains(name, part) {
				return true
			}
		}
		return false
	}
	switch {
	case name == "":
		return hiddenWait
	case contains("ep_poll", "epoll"):
		return epollWait
	case contains("poll", "select"):
		return pollWait
	case contains("accept", "io_cqring_wait", "io_uring"):
		return workWait
	case contains("wait_woken", "sk_wait_data", "sk_stream_wait", "tcp_recvmsg", "connect"):
		return tcpWait
	}
	return otherWait
}

// isFreezerFunction reports whether a thread that sleeps in this kernel function is frozen by cgroups v2.
func isFreezerFunction(name string) bool {
	return strings.HasPrefix(name, "do_freezer_trap") || strings.HasPrefix(name, "get_signal")
}
