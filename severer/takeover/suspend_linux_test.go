package takeover

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// roleEnv makes the test program an application or a severer.
const roleEnv = "ROLLCALL_TEST_ROLE"

func command(t *testing.T, role string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	return cmd
}

// runEcho answers each line of its input, and each SIGUSR1.
func runEcho() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	go func() {
		for range signals {
			fmt.Println("signal")
		}
	}()
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(lines.Text())
	}
}

func startEcho(t *testing.T) (cmd *exec.Cmd, expect func(send, want string)) {
	cmd = command(t, "echo")
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	lines := bufio.NewReader(out)
	expect = func(send, want string) {
		t.Helper()
		fmt.Fprint(in, send)
		if got, err := lines.ReadString('\n'); got != want {
			t.Fatalf("got %q (%v), want %q", got, err, want)
		}
	}
	expect("", "ready\n")
	return cmd, expect
}

func stateOf(process int) string {
	stat, _ := os.ReadFile(fmt.Sprint("/proc/", process, "/stat"))
	return strings.Fields(string(stat))[2]
}

func TestASuspendedProcessGoesOnAndLosesNoSignal(t *testing.T) {
	cmd, expect := startEcho(t)
	for i := range 200 {
		if err := cmd.Process.Signal(syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		state := ""
		if err := WhileSuspended("/proc", []int{cmd.Process.Pid}, func() { state = stateOf(cmd.Process.Pid) }); err != nil || state != "t" {
			t.Fatalf("suspension %d: the process had the state %q (%v)", i, state, err)
		}
		expect("", "signal\n")
	}
	expect("hello\n", "hello\n")
}

func TestAStoppedProcessStaysStoppedAfterASuspension(t *testing.T) {
	cmd, expect := startEcho(t)
	id := cmd.Process.Pid
	if err := errors.Join(cmd.Process.Signal(syscall.SIGSTOP), unix.Waitid(unix.P_PID, id, &unix.Siginfo{}, unix.WSTOPPED, nil), WhileSuspended("/proc", []int{id}, func() {})); err != nil {
		t.Fatal(err)
	}
	for stateOf(id) != "T" { // it runs for a moment, to stop again
		if state := stateOf(id); state == "S" {
			t.Fatal("the suspension has woken the process")
		}
	}
	if err := WhileSuspended("/proc", []int{id}, func() { cmd.Process.Signal(syscall.SIGCONT) }); err != nil {
		t.Fatal(err)
	}
	expect("hello\n", "hello\n")
}

// freezeDuringSuspension stops this process while it has suspended another one.
func freezeDuringSuspension(process string) error {
	id, _ := strconv.Atoi(process)
	return WhileSuspended("/proc", []int{id}, func() {
		unix.Tgkill(unix.Getpid(), unix.Gettid(), unix.SIGSTOP)
	})
}

func TestASuspensionEndsAlthoughTheSevererIsFrozen(t *testing.T) {
	app, expect := startEcho(t)
	severer := command(t, "frozen", strconv.Itoa(app.Process.Pid))
	must(t, severer.Start())
	giveUp := time.AfterFunc(time.Minute, func() { t.Error("the application is still suspended"); severer.Process.Kill() })
	defer giveUp.Stop()
	err := severer.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Fatalf("the severer has ended with %v, want SIGKILL", err)
	}
	expect("hello\n", "hello\n")
}

// runExecLoop starts many threads. One of them, not the first, then replaces the process with a new copy.
func runExecLoop() error {
	result := make(chan error)
	for range 30 {
		go func() {
			runtime.LockOSThread()
			timing.Sleep(context.Background(), 3*time.Millisecond)
			if unix.Gettid() != unix.Getpid() {
				result <- syscall.Exec("/proc/self/exe", os.Args, os.Environ())
			}
		}()
	}
	return <-result
}

func TestAnApplicationAndTheSevererBothGoOnIfTheApplicationCallsExecve(t *testing.T) {
	cmd := command(t, "exec")
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	id, seen := cmd.Process.Pid, map[string]bool{}
	// Each copy of the application has other random bytes in its auxiliary vector, at another address.
	for len(seen) < 30 {
		err := WhileSuspended("/proc", []int{id}, func() {
			for _, thread := range numbersIn(fmt.Sprint("/proc/", id, "/task")) {
				if state := stateOf(thread); state != "t" {
					t.Errorf("thread %d of process %d has the state %q during the suspension", thread, id, state)
				}
			}
			vector, _ := os.ReadFile(fmt.Sprint("/proc/", id, "/auxv"))
			seen[string(vector)] = true
		})
		if err != nil && !errors.Is(err, ErrChanged) && !errors.Is(err, ErrNotSuspended) {
			t.Fatal(err)
		}
		timing.Sleep(t.Context(), 200*time.Microsecond)
	}
}
