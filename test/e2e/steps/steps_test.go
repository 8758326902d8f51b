package steps

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// setUp creates a repository, and the function e2e. That function runs the steps a, b and c, and prints their names
// and its status. The step $fail fails, and the step $stop is interrupted.
const setUp = `
git init -q first && cd first
mkdir -p test/results && echo bin >.gitignore && echo 1 >code.go
commit() { git add . && git -c user.name=test -c user.email=test@example.com commit -qm change; }
commit
out=bin/e2e
say() { :; }
run_step() { echo $1; [ $1 != "${stop:-}" ] || exit 130; [ $1 != "${fail:-}" ]; }
e2e() { (set -euo pipefail; run_steps a b c); echo $?; }
`

func TestARunResumesOnlyOnTheSameCode(t *testing.T) {
	script, err := os.ReadFile("steps.sh")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, commands, want string }{
		{"a complete run starts over", "e2e; e2e", "a b c 0 a b c 0"},
		{"an interrupted step runs again", "stop=b e2e; e2e", "a b 130 b c 0"},
		{"a failure outlasts an interruption", "fail=a stop=c e2e; e2e", "a b c 130 c 1"},
		{"changed code starts over", "stop=b e2e; echo 2 >code.go; e2e", "a b 130 a b c 0"},
		{"changed Markdown doesn't count", "stop=b e2e; echo text >README.md; e2e", "a b 130 b c 0"},
		{"the saved cases of the run stay", "stop=c e2e; touch $out/case; e2e; ls $out", "a b c 130 c 0 case"},
		{
			"another clone resumes, and drops its own saved cases",
			"stop=c e2e; commit; git clone -q . ../second; cd ../second; mkdir -p $out; touch $out/case; e2e; ls $out",
			"a b c 130 c 0",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "bash", "-c", string(script)+setUp+tt.commands)
			cmd.Dir = t.TempDir()
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + filepath.Join(cmd.Dir, "home")} // without the user's settings of git
			output, err := cmd.CombinedOutput()
			if got := strings.Join(strings.Fields(string(output)), " "); err != nil || got != tt.want {
				t.Errorf("got %q and the error %v, want %q", got, err, tt.want)
			}
		})
	}
}
