package main

import (
	"os"
	"runtime"
)

// limitToOneProcessor sets GOMAXPROCS to 1, unless the environment sets it. This saves CPU in the per-node
// processes, which wake up dozens of times a second for a few microseconds. With more processors, the Go
// scheduler would wake idle threads each time.
func limitToOneProcessor() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
}
