//go:build !unix

package fault

import (
	"errors"
	"os"
)

func stopProcess(*os.Process) error   { return errors.ErrUnsupported }
func resumeProcess(*os.Process) error { return errors.ErrUnsupported }
