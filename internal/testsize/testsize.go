// Package testsize decides how many random inputs the slow simulations try. `make test` tries the first few, and CI
// tries all of them. Only tests and their runner import it.
package testsize

import "os"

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
