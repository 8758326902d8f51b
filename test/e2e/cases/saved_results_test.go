package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAFailureOutlastsAnInterruptionAndShowsOnTheSameInputs(t *testing.T) {
	for checksum, want := range map[string]string{"old": "| passed (earlier on the same inputs: FAILED) |", "new": "| passed |"} {
		saved := savedResults{dir: t.TempDir(), inputs: "old"}
		if err := saved.add("hang", &report{Verdict: failed}); err != nil {
			t.Fatal(err)
		}
		saved.inputs = checksum
		if _, isCurrent := saved.load("hang"); isCurrent != (checksum == "old") {
			t.Errorf("%s inputs: isCurrent is %t", checksum, isCurrent)
		}
		err := saved.markOutdated("hang")
		if _, isCurrent := saved.load("hang"); isCurrent || !saved.hasFailed("hang") {
			t.Errorf("%s inputs: the outdated report still counts, or its failure is lost", checksum)
		}
		if err := errors.Join(err, saved.add("hang", &report{Verdict: passed, Commit: "1234abcd", Rows: rowsOf(&testCase{}, nil)})); err != nil {
			t.Fatal(err)
		}
		r, _ := saved.load("hang")
		if table := formatTables([]report{r})[casesTable]; !strings.Contains(table, want) || !strings.Contains(table, "1 at commit 1234abcd") {
			t.Errorf("%s inputs: the table lacks %q or the commit:\n%s", checksum, want, table)
		}
	}
}

func TestANewCloneFindsTheFailedCasesInTheTable(t *testing.T) {
	saved := savedResults{dir: t.TempDir(), tablesDir: t.TempDir()}
	table := formatTables([]report{
		{Verdict: passed, EarlierVerdicts: []string{string(failed)}, Rows: rowsOf(&testCase{name: "hang"}, nil)},
		{Verdict: failed, Rows: rowsOf(&testCase{name: "hang-two"}, nil)},
	})[casesTable]
	if err := os.WriteFile(filepath.Join(saved.tablesDir, "cases.md"), []byte(table), 0o644); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"hang": false, "hang-two": true, "new": false} {
		if got := saved.hasFailed(name); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
