// Package testsize decides how much the slow tests try. `make test` tries the first few random inputs and leaves out
// the longest tests. CI runs everything. Only tests and their runner import it.
package testsize

import (
	"os"
	"testing"
)

// FullEnvVar selects the full size if it isn't empty. `make test ARGS=-full` sets it.
const FullEnvVar = "ROLLCALL_TEST_FULL"

// Choose returns the value for this run. Call it inside a test, because only then does Go's test cache notice the
// variable.
func Choose[T any](quick, full T) T {
	if os.Getenv(FullEnvVar) != "" {
		return full
	}
	return quick
}

// RequireFull skips the test unless this run has the full size. `make test` lists the test as left out.
func RequireFull(t testing.TB) {
	t.Helper()
	if isFull := Choose(false, true); !isFull {
		t.Skip("takes long: run make test ARGS=-full")
	}
}
