package main

import (
	"os"
	"runtime"
)

// limitToOneProcessor makes Go use one processor at a time, unless GOMAXPROCS is set. Agents and severers wake
// up dozens of times a second, for a few microseconds of work. With more processors, Go would also wake
// other threads each time, and they would find no work.
func limitToOneProcessor() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
}
