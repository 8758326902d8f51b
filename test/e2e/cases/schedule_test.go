package main

import (
	"slices"
	"strings"
	"testing"
)

func TestBatchesHaveEachCaseOnceAndKeepHeavyOnesApart(t *testing.T) {
	var cases []*testCase
	for _, c := range slices.Concat(allCases(), ciliumCases(), vmCases) {
		cases = append(cases, &c)
	}
	const maxPods = 24
	all, runs := batches(cases, maxPods), map[string]int{}
	for _, batch := range all {
		for _, c := range batch {
			runs[c.name]++
			if len(batch) > 1 && (c.runsAlone() || countPods(batch...) > maxPods) || c.weight != batch[0].weight || c.needs != batch[0].needs || c.profile != batch[0].profile {
				t.Errorf("%s is in a batch of %d with %s", c.name, len(batch), batch[0].name)
			}
		}
	}
	for _, c := range cases {
		if runs[c.name] != 1 {
			t.Errorf("%s runs %d times", c.name, runs[c.name])
		}
	}
	if len(all) == len(cases) {
		t.Error("No cases share the cluster")
	}
}

func TestFailedCasesAndTheirLabsComeFirst(t *testing.T) {
	cases := []*testCase{{name: "a"}, {name: "b"}, {name: "c", profile: full}, {name: "d", profile: full}, {name: "e", profile: full, needs: withExtras}}
	for failedNames, want := range map[string]string{"": "abcde", "b": "bacde", "be": "beacd", "d": "dcabe"} {
		got := ""
		for _, c := range slices.Concat(batchesWithFailedFirst(cases, 100, func(name string) bool { return strings.Contains(failedNames, name) })...) {
			got += c.name
		}
		if got != want {
			t.Errorf("after failures of %q, the order is %s, want %s", failedNames, got, want)
		}
	}
	if got := labsOf(allCases(), func(name string) bool { return name == "dead-zone" }); !slices.Equal(got, []string{"6/bridge", "3/bridge", "1/bridge"}) {
		t.Errorf("the labs are %v", got)
	}
}

// A case's name is also that of its result's file.
func TestEachCaseHasItsOwnName(t *testing.T) {
	isTaken := map[string]bool{}
	for _, c := range slices.Concat(allCases(), ciliumCases(), vmCases) {
		if isTaken[c.name] {
			t.Errorf("two cases are named %s", c.name)
		}
		isTaken[c.name] = true
	}
}
