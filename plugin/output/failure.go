package output

import (
	"fmt"
)

// Failure is an error in the execution of a command. All other errors are usage errors. The plugin's exit
// status depends on that.
type Failure struct{ Err error }

func (f Failure) Error() string { return f.Err.Error() }
func (f Failure) Unwrap() error { return f.Err }

// Failuref returns a Failure. The message should tell the user how to solve the problem.
func Failuref(format string, args ...any) error {
	return Failure{Err: fmt.Errorf(format, args...)}
}
