package main

import (
	"fmt"
	"os"
	"sync"
	"time"
)

// timeline prints events with the time since the start, the fault or the repair, whichever was last.
type timeline struct {
	mu         sync.Mutex
	origin     time.Time
	timePrefix string // prefix of the printed times: "+" after the fault
}

func newTimeline() *timeline { return &timeline{origin: time.Now()} }

// resetOrigin makes printed times relative to at.
func (t *timeline) resetOrigin(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.origin, t.timePrefix = at, "+"
}

func (t *timeline) printEvent(at time.Time, kind, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Printf("%1s%7.3fs  %-9s %s\n", t.timePrefix, at.Sub(t.origin).Seconds(), kind, fmt.Sprintf(format, args...))
}

func printHeading(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if info, err := os.Stdout.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
		text = "\x1b[1m" + text + "\x1b[0m"
	}
	fmt.Printf("\n%s\n", text)
}
