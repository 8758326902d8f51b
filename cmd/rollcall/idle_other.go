//go:build !linux

package main

import (
	"errors"
	"time"
)

func cpuTime() time.Duration     { return 0 }
func loosenTimers(bool) error    { return errors.ErrUnsupported }
func dropExecutablePages() error { return errors.ErrUnsupported }
