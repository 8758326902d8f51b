package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const modulePrefix = "github.com/rollcall-dev/rollcall/"

// solitaryPackages each run alone if they have the race detector. Their tests run many servers and clients in one
// process, which then needs more than one processor to meet the product's timeouts.
var solitaryPackages = []string{modulePrefix + "server", modulePrefix + "client"}

// longestPackages start early. Otherwise the last of them would run alone at the end.
var longestPackages = []string{
	"./test/chart", "./controllers", "./test/failstatic", "./server", "./test/fewnodes", "./hack/demo",
	"./cmd/rollcall", "./test/clients", "./test/engines", "./test/history", "./test/page", "./test/versions",
	"./test/sim/heartbeats", "./test/sim/services",
}

// sequentialTrees hold simulations and decisions that start no goroutine, which a test checks. The race
// detector would only make them several times slower.
var sequentialTrees = []string{
	"client/adaptive",
	"decision",
	"test/sim",
}

// A group holds packages that one `go test` runs.
type group struct {
	packages     []string
	detectsRaces bool
	ignoresCache bool
	// isSequential is true for the packages of sequentialTrees.
	isSequential bool
	// packagesAtOnce limits how many of the packages run at the same time. With 0, each processor runs one.
	packagesAtOnce int
}

// groupPackages divides the packages by how they can share the machine. The groups with time limits must run in
// the returned order.
func groupPackages(patterns []string, o options) ([]group, error) {
	cmd := exec.Command("go", append([]string{"list"}, patterns...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("listing the packages: %w", err)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("no package matches %s", strings.Join(patterns, " "))
	}
	solitary := group{detectsRaces: o.detectsRaces, ignoresCache: o.ignoresCache, packagesAtOnce: 1}
	concurrent := group{detectsRaces: o.detectsRaces, ignoresCache: o.ignoresCache, packagesAtOnce: 4} // these tests often wait, for leases and timers
	sequential := group{isSequential: true, ignoresCache: o.ignoresCache}
	for name := range strings.FieldsSeq(string(out)) {
		switch {
		case o.detectsRaces && slices.Contains(solitaryPackages, name):
			solitary.packages = append(solitary.packages, name)
		case slices.ContainsFunc(sequentialTrees, func(tree string) bool { return isWithin(name, tree) }):
			sequential.packages = append(sequential.packages, name)
		default:
			concurrent.packages = append(concurrent.packages, name)
		}
	}
	return slices.DeleteFunc([]group{solitary, concurrent, sequential}, func(g group) bool { return len(g.packages) == 0 }), nil
}

// isWithin reports whether a package is in a directory of the repository, or below it.
func isWithin(importPath, tree string) bool {
	return strings.HasPrefix(importPath+"/", modulePrefix+tree+"/")
}

// compile fills Go's cache. Unlike `go build`, `go list -export` links nothing.
func (g group) compile() error {
	if err := g.command("list", "-test", "-export").Run(); err != nil {
		return fmt.Errorf("compiling the tests: %w", err)
	}
	return nil
}

// test runs the tests, and adds their results to the report.
func (g group) test(r *report) error {
	const withoutCache = "-count=1"
	if r.isCI || g.ignoresCache {
		return g.runGoTest(r.add, withoutCache)
	}
	// Go's cache doesn't notice that you have installed a program, or have become root.
	again := g
	again.packages = nil
	err := g.runGoTest(func(p *packageResult) {
		if p.isCached() && slices.ContainsFunc(p.skips, skip.isLeftOut) {
			again.packages = append(again.packages, p.name)
		} else {
			r.add(p)
		}
	})
	if len(again.packages) == 0 {
		return err
	}
	return errors.Join(err, again.runGoTest(r.add, withoutCache))
}

func (g group) runGoTest(onResult func(*packageResult), flags ...string) error {
	flags = append(flags, "-json", "-vet=off", "-timeout=45m") // `make lint` includes go vet
	flags = append(flags, "-exec=env -u GOGC")                 // GOGC is meant for the linker
	if g.packagesAtOnce > 0 {
		flags = append(flags, fmt.Sprint("-p=", g.packagesAtOnce))
	}
	cmd := g.command("test", flags...)
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting go test: %w", err)
	}
	readErr := readResults(events, onResult)
	_ = events.Close() // after an error, go test must not block on the pipe
	if err := errors.Join(readErr, cmd.Wait()); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

// command returns a go command for the packages of the group.
func (g group) command(verb string, flags ...string) *exec.Cmd {
	words, cgo := []string{"go", verb}, "CGO_ENABLED=0"
	if g.isSequential {
		// These tests have no time limits. With nice, they use the processors while the others wait.
		words = append([]string{"nice", "-n", "19"}, words...)
	}
	if g.detectsRaces {
		words, cgo = append(words, "-race"), "CGO_ENABLED=1"
	}
	cmd := exec.Command(words[0], slices.Concat(words[1:], flags, g.packages)...)
	cmd.Env = append(os.Environ(), cgo, "GOGC=400") // as in hack/build
	cmd.Stderr = os.Stderr
	return cmd
}
