package takeover

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// echoEnv makes the test program run runEcho.
const echoEnv = "ROLLCALL_TEST_ECHO"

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
	cmd = exec.CommandContext(t.Context(), "/proc/self/exe")
	cmd.Env = append(os.Environ(), echoEnv+"=1")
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

func TestAPausedProcessGoesOnAndLosesNoSignal(t *testing.T) {
	cmd, expect := startEcho(t)
	for i := range 200 {
		if err := cmd.Process.Signal(syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		state := ""
		if err := WhilePaused("/proc", []int{cmd.Process.Pid}, func() { state = stateOf(cmd.Process.Pid) }); err != nil || state != "t" {
			t.Fatalf("pause %d: the process had the state %q (%v)", i, state, err)
		}
		expect("", "signal\n")
	}
	expect("hello\n", "hello\n")
}

func TestAStoppedProcessStaysStoppedAfterAPause(t *testing.T) {
	cmd, expect := startEcho(t)
	id := cmd.Process.Pid
	if err := errors.Join(cmd.Process.Signal(syscall.SIGSTOP), unix.Waitid(unix.P_PID, id, &unix.Siginfo{}, unix.WSTOPPED, nil), WhilePaused("/proc", []int{id}, func() {})); err != nil {
		t.Fatal(err)
	}
	for stateOf(id) != "T" { // it runs for a moment, to stop again
		if state := stateOf(id); state == "S" {
			t.Fatal("the pause has woken the process")
		}
	}
	if err := WhilePaused("/proc", []int{id}, func() { cmd.Process.Signal(syscall.SIGCONT) }); err != nil {
		t.Fatal(err)
	}
	expect("hello\n", "hello\n")
}
