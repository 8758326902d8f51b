// Testrun runs the tests of `make test`, and lists those that were left out.
//
//	go run ./hack/testrun [-race] [-full] [-fresh] [PACKAGE...]
//
// It prints the result of each package as `go test` does, and writes the output of all tests to bin/test.log.
// With CI=true, all tests have their full size. A skipped test then fails the run, unless another make target runs it.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/test/testsize"
)

const logPath = "bin/test.log"

// options are the flags, which apply to all packages.
type options struct {
	detectsRaces, isFullSize, ignoresCache bool
}

func main() {
	var o options
	flag.BoolVar(&o.detectsRaces, "race", false, "use the race detector for the packages that start goroutines. Needs a C compiler")
	flag.BoolVar(&o.isFullSize, "full", false, "also run the longest tests, and simulate all random worlds and scenarios. CI=true implies it")
	flag.BoolVar(&o.ignoresCache, "fresh", false, "also run the tests whose results Go has cached")
	flag.Parse()
	if err := run(o, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func run(o options, patterns []string) error {
	isCI, _ := strconv.ParseBool(os.Getenv("CI")) // any other value means no
	if o.isFullSize || isCI {
		if err := os.Setenv(testsize.FullEnvVar, "1"); err != nil {
			return err
		}
	}
	if len(patterns) == 0 {
		patterns = append(longestPackages, "./...")
	}
	groups, err := groupPackages(patterns, o)
	if err != nil {
		return err
	}
	// The tests have time limits, so they must not share the machine with the compiler.
	fmt.Println("Compiling the tests")
	for _, g := range groups {
		if err := g.compile(); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(logPath), 0o755); err != nil {
		return err
	}
	log, err := os.Create(logPath)
	if err != nil {
		return err
	}
	defer log.Close()

	r := &report{console: os.Stdout, log: log, isCI: isCI}
	began := time.Now()
	err = testAll(groups, r)
	fmt.Printf("\nThe tests took %s. Their output is in %s.\n", time.Since(began).Round(time.Second), logPath)
	return errors.Join(err, r.finish())
}

// testAll tests the groups with time limits one after the other, and the sequential packages beside them.
func testAll(groups []group, r *report) error {
	errs := make([]error, len(groups))
	var background sync.WaitGroup
	for i, g := range groups {
		if g.isSequential {
			background.Go(func() { errs[i] = g.test(r) })
		}
	}
	for i, g := range groups {
		if !g.isSequential {
			errs[i] = g.test(r)
		}
	}
	background.Wait()
	return errors.Join(errs...)
}
