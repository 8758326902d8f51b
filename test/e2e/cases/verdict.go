package main

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// readKnownFailures reads known_failures.txt in the given directory. Without that file, no failure is known.
func readKnownFailures(dir string) (map[string][]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, "known_failures.txt"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return parseKnownFailures(string(text)), nil
}

// parseKnownFailures returns the names of the expectations that fail today, by case.
func parseKnownFailures(text string) map[string][]string {
	known := map[string][]string{}
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		if name, expectation, ok := strings.Cut(line, ":"); ok {
			known[name] = append(known[name], strings.TrimSpace(expectation))
		}
	}
	return known
}

// verdict is the result of a case. Those in capitals fail the run.
type verdict string

const (
	passed       verdict = "passed"
	knownFailure verdict = "known failure"
	failed       verdict = "FAILED"
	fixed        verdict = "FIXED"
	disturbed    verdict = "DISTURBED"
)

func (v verdict) failsRun() bool { return v != passed && v != knownFailure }

// maxAttempts is how often a case may be disturbed, and how often a known failure must pass to count as fixed.
const maxAttempts = 3

// report is what one attempt has shown. After the last attempt, it is the case's result.
type report struct {
	// Violations says why expectations don't hold, by their names.
	Violations  map[string]string
	Disturbance disturbance
	// Rows are the rows of each table, by the table's name.
	Rows map[string][][]string

	Verdict  verdict
	Attempts int
}

// settle repeats a case until its result is certain. A disturbed attempt counts neither as passed nor as failed.
// known are the expectations that must still fail. It returns the last report.
func settle(known []string, first report, repeat func() report) report {
	yetToFail, disturbances, quietAttempts := slices.Clone(known), 0, 0
	for r := first; ; r = repeat() {
		if r.Disturbance.isTooLarge() {
			disturbances++
		} else {
			quietAttempts++
			yetToFail = slices.DeleteFunc(yetToFail, func(name string) bool { return r.Violations[name] != "" })
		}
		r.Attempts = disturbances + quietAttempts
		isNew := func(name string) bool { return !slices.Contains(known, name) }
		switch {
		case disturbances == maxAttempts:
			r.Verdict = disturbed
		case r.Disturbance.isTooLarge():
			continue
		case slices.ContainsFunc(slices.Collect(maps.Keys(r.Violations)), isNew):
			r.Verdict = failed
		case len(known) == 0:
			r.Verdict = passed
		case len(yetToFail) == 0:
			r.Verdict = knownFailure
		case quietAttempts == maxAttempts:
			r.Verdict, r.Violations = fixed, map[string]string{}
			for _, name := range yetToFail {
				r.Violations[name] = "it holds now. Remove it from known_failures.txt"
			}
		default:
			continue
		}
		return r
	}
}
