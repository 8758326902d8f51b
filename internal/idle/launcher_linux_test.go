package idle

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

const launcherName, launchedProgram = "cat", "/bin/cat"

// TestMain makes a copy of the test's executable act as a launcher.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == launcherName {
		panic(Exec(launchedProgram, os.Args[1:]))
	}
	m.Run()
}

func TestLauncherStartsTheProgram(t *testing.T) {
	const slackFile = "/proc/self/timerslack_ns"
	exact, err := exec.CommandContext(t.Context(), launchedProgram, slackFile).Output()
	if err != nil {
		t.Fatal(err)
	}
	loose := fmt.Sprintln(timerSlack.Nanoseconds())
	path := filepath.Join(t.TempDir(), launcherName)
	for _, step := range []struct{ name, checkArg, want string }{
		{"the copy runs", "-test.list=^$", loose},
		{"the copy fails", "-unknown", string(exact)},
		{"a copy replaces the link", "-test.list=^$", loose},
	} {
		if err := InstallLauncher(t.Context(), path, launchedProgram, []string{step.checkArg}, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		if got, err := exec.CommandContext(t.Context(), path, slackFile).Output(); err != nil || string(got) != step.want {
			t.Errorf("%s: the timer slack is %q (error: %v), want %q", step.name, got, err, step.want)
		}
	}
}
