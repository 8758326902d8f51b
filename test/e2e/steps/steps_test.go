package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// setUp creates a repository, and the function e2e. That function runs the steps a, b and c, and prints their names
// and its status. The step $fail fails, and the step $stop is interrupted. The step $edit changes its own input.
// With $report, each step saves a case.
const setUp = `
git init -q first && cd first
mkdir -p test/results && echo bin >.gitignore && echo 1 | tee a b c >/dev/null
commit() { git add . && git -c user.name=test -c user.email=test@example.com commit -qm change; }
commit
out=bin/e2e
say() { :; }
build() { :; }
checksum_of() { cat $1; }
results_of_b() { rows '$2 == "b" { print $4 }'; }
clone() { commit; git clone -q . ../second; cd ../second; }
run_step() {
	echo $1
	mkdir -p $3
	[ -z "${report:-}" ] || printf %s "$report" >$3/hang.json
	[ $1 != "${edit:-}" ] || echo 2 >$1
	[ $1 != "${stop:-}" ] || exit 130
	[ $1 != "${fail:-}" ]
}
e2e() { (set -euo pipefail; run_steps a b c); echo $?; }
`

func TestAStepRunsUntilItHasPassedOnItsInputs(t *testing.T) {
	script, err := os.ReadFile("steps.sh")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, commands, want string }{
		{"a complete run builds and repeats nothing", "build() { echo build; }; e2e; e2e", "build a b c 0 0"},
		{"a failed build ends the run", "build() { false; }; e2e", "1"},
		{"a failed checksum ends the run", "checksum_of() { false; }; e2e", "1"},
		{"an interrupted step runs again", "stop=b e2e; e2e", "a b 130 b c 0"},
		{"only a changed step runs again", "e2e; echo 2 >b; e2e", "a b c 0 b 0"},
		{"a failure on the same inputs stays visible", "fail=b e2e; e2e; e2e; results_of_b", "a b c 1 b 0 0 FAILED passed"},
		{"a failed step runs first after a change", "fail=b e2e; echo 2 | tee a b >c; e2e; results_of_b", "a b c 1 b a c 0 passed"},
		{"a change during a step voids its pass", "edit=b e2e; echo 1 >b; e2e", "a b c 1 b 0"},
		{"a row without a checksum doesn't count", "add_row a passed 'not recorded' 1234abcd; e2e", "a b c 0"},
		{"saved cases stay until their step passes", "fail=b stop=c e2e; ls $out/all", "a b c 130 b c"},
		{"each row keeps its commit", "stop=b e2e; commit; e2e; rows '{ print $8 }' | uniq | wc -l", "a b 130 b c 0 2"},
		{"another clone resumes", "stop=c e2e; clone; e2e", "a b c 130 c 0"},
		{"another clone gets the cases of an interrupted step", `report='"a\n $b"' stop=c e2e; clone; stop=c e2e; cat $out/all/*/*`, `a b c 130 c 130 "a\n $b"`},
		{"another clone gets the cases of a failed step", "report=old fail=b e2e; clone; stop=b e2e; cat $out/all/*/*", "a b c 1 b 130 old"},
		{"a clone keeps its own cases", "report=old fail=b e2e; echo new >$out/all/b/hang.json; stop=b e2e; cat $out/all/*/*", "a b c 1 b 130 new"},
		{"a pass removes the cases from the table", "report=old fail=b e2e; e2e; sed -n /hang.json/p $step_table", "a b c 1 b 0"},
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
