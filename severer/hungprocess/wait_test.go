package hungprocess

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// syscallLine returns the content of /proc/PID/syscall for a 64-bit program.
func syscallLine(number int) string {
	return fmt.Sprintln(number, "0x5 0x0 0x0 0x0 0x0 0x0 0x7ffd394f9d60 0x7f4638fe51ea")
}

func TestSyscallFileIsParsed(t *testing.T) {
	for _, c := range []struct {
		name, architecture, content string
		want                        waitKind
		fd                          int
	}{
		{"epoll_wait", "amd64", syscallLine(232), epollWait, 5},
		{"epoll_pwait on Arm", "arm64", syscallLine(22), epollWait, 5},
		{"recvfrom", "amd64", syscallLine(45), tcpWait, 5},
		{"futex", "amd64", syscallLine(202), otherWait, 0},
		{"the same number is accept on Arm", "arm64", syscallLine(202), workWait, 5},
		{"a page fault", "amd64", "-1 0x7ffd394f9d60 0x7f4638fe51ea\n", otherWait, 0},
		{"a running thread", "amd64", "running\n", noWait, 0},
		{"epoll_wait of a 32-bit program", "amd64", "256 0x5 0x0 0x0 0x0 0x0 0x0 0xffd39d60 0xf7f38549\n", hiddenWait, 0},
		{"another architecture", "s390x", syscallLine(251), hiddenWait, 0},
		{"nothing", "amd64", "", hiddenWait, 0},
		{"nonsense", "amd64", "a b c", hiddenWait, 0},
	} {
		if got, fd := parseSyscall(c.content, waitKindBySyscall[c.architecture]); got != c.want || fd != c.fd {
			t.Errorf("%s: got wait %d on file %d, want %d on %d", c.name, got, fd, c.want, c.fd)
		}
	}
}

func TestActivityIsReadOnAllKernels(t *testing.T) {
	numbers, ok := map[string]struct{ epoll, poll, futex, restart int }{"amd64": {232, 7, 202, 219}, "arm64": {22, 73, 98, 128}}[runtime.GOARCH]
	if !ok {
		t.Skip("the system calls of this architecture aren't known")
	}
	const denied, wakeups = "", 7
	idle := Activity{IsEventLoopIdle: true, NetworkWakeups: wakeups}
	for _, c := range []struct {
		name, state, syscall, wchan string
		want                        Activity
	}{
		{"an event loop is idle", "S", syscallLine(numbers.epoll), "do_epoll_wait", idle},
		{"wchan is 0, and an event loop is idle", "S", syscallLine(numbers.epoll), "0", idle},
		{"wchan is 0, and a worker is in a deadlock", "S", syscallLine(numbers.futex), "0", Activity{}},
		{"wchan is 0, and a worker polls", "S", syscallLine(numbers.poll), "0", Activity{NetworkWakeups: wakeups}},
		{"a worker computes", "R", "running\n", "0", Activity{IsMainThreadRunning: true}},
		{"a debugger has stopped an event loop", "t", syscallLine(numbers.epoll), "0", Activity{}},
		{"an event loop is frozen", "S", syscallLine(numbers.epoll), "do_freezer_trap", Activity{}},
		{"a worker polls again after a signal", "S", syscallLine(numbers.restart), "do_sys_poll", Activity{NetworkWakeups: wakeups}},
		{"syscall is denied, and an event loop is idle", "S", denied, "ep_poll", idle},
		{"syscall is denied, and a worker is in a deadlock", "S", denied, "futex_wait_queue", Activity{}},
		{"syscall is denied, and a worker computes", "R", denied, "0", Activity{IsMainThreadRunning: true}},
		{"neither file shows the wait, so the worker may be idle", "S", denied, "0", Activity{IsEventLoopIdle: true}},
	} {
		proc := t.TempDir()
		dir := filepath.Join(proc, "9", "task", "9")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		for name, content := range map[string]string{
			"stat": "9 (node) " + c.state + strings.Repeat(" 0", 49), "status": fmt.Sprintf("voluntary_ctxt_switches:\t%d\n", wakeups),
			"syscall": c.syscall, "wchan": c.wchan,
		} {
			if content == denied {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		node, err := OpenNodeProcesses(proc)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := node.InNamespace(1).Activity(9); err != nil || got != c.want {
			t.Errorf("%s: got %+v (error %v), want %+v", c.name, got, err, c.want)
		}
	}
}
