package main

import (
	"strings"
	"testing"
)

func TestEachFigureOfABenchmarkGetsARow(t *testing.T) {
	table, err := formatBenchmarks("goos: linux\nBenchmarkMemory\nBenchmarkMemory-2 \t 1\t 128.0 B/session\t 83 B/record\nPASS\n")
	if want := "| Memory-2 | 128.0 | B/session |\n| Memory-2 | 83 | B/record |\n"; err != nil || !strings.HasSuffix(table, "|---|\n"+want) {
		t.Errorf("got %v:\n%s", err, table)
	}
	if _, err := formatBenchmarks("--- SKIP: BenchmarkSweep\nPASS\n"); err == nil {
		t.Error("A benchmark that was skipped gives a table")
	}
}
