//go:build !unix

package transport

import (
	"errors"
	"runtime"
)

var errUnsupportedOS = errors.New("server: a heartbeat server doesn't run on " + runtime.GOOS + ": use Linux or macOS")

func readNonblocking(uintptr, []byte) (int, error) { return 0, errUnsupportedOS }

func isAtEOF(uintptr) bool { return false }

func writeNonblocking(uintptr, []byte) (int, error) { return 0, errUnsupportedOS }
