package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
)

// otherTargets are the commands that run tests which `make test` can't, each with the directory that it covers.
// CI runs the first two, and a release the third. The others are run by hand.
var otherTargets = []struct{ command, tree string }{
	{"make test-kernel", "severer"},
	{"make e2e", "test/e2e"},
	{"make verify-release", "test/release"},
	{"make test-image", "test/image"},
	{"make measure", "test"},
}

// A skip is a test that has called t.Skip.
type skip struct {
	importPath, test, reason string
}

// otherTarget returns the command that runs the test, if its reason names one.
func (s skip) otherTarget() string {
	for _, target := range otherTargets {
		if isWithin(s.importPath, target.tree) && strings.Contains(s.reason, target.command) {
			return target.command
		}
	}
	return ""
}

// isLeftOut reports whether the test belongs to `make test`. So a new kind of skip fails CI without an entry here.
func (s skip) isLeftOut() bool { return s.otherTarget() == "" }

// A report prints the results of packages as they arrive, and the skipped tests at the end.
type report struct {
	isCI bool

	mu           sync.Mutex // guards the fields below
	console, log io.Writer
	skips        []skip
	failed       []string // import paths
}

func (r *report) add(p *packageResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprint(r.console, p.shortOutput())
	for _, e := range p.output {
		fmt.Fprint(r.log, e.Output)
	}
	r.skips = append(r.skips, p.skips...)
	if p.hasFailed {
		r.failed = append(r.failed, p.name)
	}
}

// finish lists the skipped tests. It returns an error if a package has failed, or if CI has left out a test.
func (r *report) finish() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	byTarget, byReason := map[string][]skip{}, map[string][]skip{}
	for _, s := range r.skips {
		if s.isLeftOut() {
			byReason[s.reason] = append(byReason[s.reason], s)
		} else {
			byTarget[s.otherTarget()] = append(byTarget[s.otherTarget()], s)
		}
	}
	r.printSkips("Left to other commands:", byTarget)
	r.printSkips("Left out on this machine:", byReason)
	if len(r.failed) > 0 {
		return fmt.Errorf("these packages have failed: %s", strings.Join(r.failed, ", "))
	}
	if r.isCI && len(byReason) > 0 {
		return errors.New("with CI=true, no test may be left out on this machine. Provide what the list above names")
	}
	return nil
}

// printSkips prints one line for each package under each heading.
func (r *report) printSkips(title string, byHeading map[string][]skip) {
	if len(byHeading) == 0 {
		return
	}
	fmt.Fprintf(r.console, "\n%s\n", title)
	for _, heading := range slices.Sorted(maps.Keys(byHeading)) {
		fmt.Fprintf(r.console, "  %s\n", heading)
		testsByDir := map[string][]string{}
		for _, s := range byHeading[heading] {
			dir := strings.TrimPrefix(s.importPath, modulePrefix)
			testsByDir[dir] = append(testsByDir[dir], s.test)
		}
		for _, dir := range slices.Sorted(maps.Keys(testsByDir)) {
			fmt.Fprintf(r.console, "      %s: %s\n", dir, abbreviate(testsByDir[dir]))
		}
	}
}

func abbreviate(tests []string) string {
	if len(tests) == 1 {
		return tests[0]
	}
	return fmt.Sprintf("%s and %d more", tests[0], len(tests)-1)
}
