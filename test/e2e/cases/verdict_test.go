package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestVerdicts(t *testing.T) {
	pass, harm, other := report{}, report{Violations: map[string]string{"no harm": "x"}}, report{Violations: map[string]string{"no harm": "x", "counted": "y"}}
	stolen, paused := report{Disturbance: disturbance{StolenShare: 0.3}}, report{Violations: harm.Violations, Disturbance: disturbance{LongestPause: time.Second}}
	known := []string{"no harm"}
	for _, tt := range []struct {
		known    []string
		attempts []report
		want     verdict
	}{
		{nil, []report{pass}, passed},
		{nil, []report{harm}, failed},
		{nil, []report{paused, stolen, pass}, passed},
		{nil, []report{stolen, harm}, failed},
		{nil, []report{{Disturbance: disturbance{BusyShare: 0.99}}, harm}, failed},
		{nil, []report{stolen, stolen, stolen}, disturbed},
		{known, []report{harm}, knownFailure},
		{known, []report{other}, failed},
		{known, []report{pass, pass, harm}, knownFailure},
		{known, []report{pass, paused, pass, pass}, fixed},
	} {
		next := 0
		got := settle(tt.known, tt.attempts[0], func() report { next++; return tt.attempts[next] })
		if got.Verdict != tt.want || got.Attempts != len(tt.attempts) {
			t.Errorf("%v, known %v: got %s after %d attempts, want %s", tt.attempts, tt.known, got.Verdict, got.Attempts, tt.want)
		}
	}
}

func knownFailures(t *testing.T) map[string][]string {
	t.Helper()
	known, err := readKnownFailures(".")
	if err != nil {
		t.Fatal(err)
	}
	return known
}

func TestKnownFailuresNameCasesAndTheirExpectations(t *testing.T) {
	expectations := map[string][]expectation{}
	for _, c := range allCases() {
		if expectations[c.name] != nil {
			t.Errorf("Two cases are named %s", c.name)
		}
		expectations[c.name] = c.expectations()
	}
	for name, known := range knownFailures(t) {
		for _, want := range known {
			if !slices.ContainsFunc(expectations[name], func(e expectation) bool { return e.name == want }) {
				t.Errorf("There is no case %s that expects %q", name, want)
			}
		}
	}
}

func TestKnownFailuresOnlyShrink(t *testing.T) {
	git := func(args ...string) string {
		out, err := exec.CommandContext(t.Context(), "git", args...).Output()
		if err != nil {
			t.Fatalf("git %v: %v", args, err)
		}
		return string(out)
	}
	for commit := range strings.FieldsSeq(git("log", "--format=%h", "--diff-filter=d", "--", "known_failures.txt")) {
		earlier := parseKnownFailures(git("show", commit+":./known_failures.txt"))
		for name, known := range knownFailures(t) {
			for _, expectation := range known {
				if !slices.Contains(earlier[name], expectation) {
					t.Errorf("%s: %s was no known failure in commit %s. Fix Rollcall instead", name, expectation, commit)
				}
			}
		}
	}
}
