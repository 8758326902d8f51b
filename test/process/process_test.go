package process

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/test/harness"
)

// parentModeEnv is an environment variable. If it is set, the test binary starts children and waits
// to be killed.
const parentModeEnv = "ROLLCALL_TEST_PARENT"

func TestMain(m *testing.M) {
	if os.Getenv(parentModeEnv) != "" {
		runAsParent()
	}
	goleak.VerifyTestMain(m)
}

func runAsParent() {
	dir, err := NewTempDir("", "rollcall-process-")
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	s := NewSpawner()
	for range 2 {
		p, err := s.Start(exec.Command("sleep", "600"))
		if err != nil {
			fmt.Println("error:", err)
			os.Exit(1)
		}
		fmt.Println("child", p.PID())
		_ = p.Pause()
	}
	fmt.Println("dir", dir.Path())
	select {}
}

func TestKilledParentLeavesNoChildrenOrFiles(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), parentModeEnv+"=1")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var pids []int
	var dir string
	for lines := bufio.NewScanner(out); dir == "" && lines.Scan(); {
		switch what, value, _ := strings.Cut(lines.Text(), " "); what {
		case "child":
			var pid int
			if _, err := fmt.Sscan(value, &pid); err != nil {
				t.Fatal(err)
			}
			pids = append(pids, pid)
		case "dir":
			dir = value
		default:
			t.Fatal(lines.Text())
		}
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	if len(pids) != 2 || dir == "" {
		t.Fatalf("the parent printed the children %v and the directory %q, want two children and a directory", pids, dir)
	}
	for _, pid := range pids {
		harness.Eventually(t, fmt.Sprintf("child %d has ended", pid), func() bool { return hasExited(pid) })
	}
	harness.Eventually(t, "the directory is removed", func() bool {
		_, err := os.Stat(dir)
		return errors.Is(err, os.ErrNotExist)
	})
}

func TestSpawnerStartsPausesAndEndsChildren(t *testing.T) {
	s := NewSpawner()
	defer s.Close()

	quick, err := s.Start(exec.Command("sh", "-c", "exit 3"))
	if err != nil {
		t.Fatal(err)
	}
	<-quick.Done()
	if exit := (*exec.ExitError)(nil); !errors.As(quick.Err(), &exit) || exit.ExitCode() != 3 {
		t.Errorf("a child that exited with status 3: got %v", quick.Err())
	}
	if err := quick.Signal(syscall.SIGTERM); !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("signalling an ended child: got %v", err)
	}

	if _, err := s.Start(exec.Command("/nonexistent")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("starting a program that doesn't exist: got %v", err)
	}

	paused, err := s.Start(exec.Command("sleep", "600"))
	if err != nil {
		t.Fatal(err)
	}
	if err := paused.Pause(); err != nil {
		t.Error(err)
	}
	if !paused.IsRunning() || paused.Err() != nil {
		t.Error("a paused child is reported as ended")
	}
	s.Close()
	if paused.IsRunning() {
		t.Error("a paused child still runs after Close")
	}
	if _, err := s.Start(exec.Command("true")); !errors.Is(err, ErrClosed) {
		t.Errorf("starting after Close: got %v", err)
	}
}

func TestTempDirRemove(t *testing.T) {
	dir, err := NewTempDir(t.TempDir(), "x-")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(dir.Path()+"/a/b", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := dir.Remove(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir.Path()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory is still there: %v", err)
	}
}

// hasExited reports whether a process has ended. It may still be in the process table, until init
// removes it.
func hasExited(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return true
	}
	_, state, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(state, "Z") || strings.HasPrefix(state, "X")
}
