package main

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// This file makes a process cheap while it has little to do.
//
// Such a process spends its CPU time on waking up. For each timer or packet, Go wakes a second thread that looks for
// work, and its monitor thread then sleeps in steps of 20 µs. With one processor and less exact timers, most of these
// wake-ups disappear.

const (
	// timerSlack is how late the timers of an idle process may fire.
	timerSlack = 4 * time.Millisecond
	// startupTime is how long a process takes to start. It sizes its pools by its processors meanwhile.
	startupTime = 10 * time.Second
)

// limitToOneProcessor is for the processes on every node, which never need more. The variable GOMAXPROCS overrides it.
func limitToOneProcessor() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
}

// idleCheaply measures the load of this process in each interval, until ctx ends. An idle process gets one processor,
// unless the variable GOMAXPROCS is set. Call idleCheaply once, when the process has all its parts.
func idleCheaply(ctx context.Context, interval time.Duration, log *slog.Logger) error {
	if runtime.GOOS != "linux" {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(startupTime):
	}
	if err := dropExecutablePages(); err != nil {
		log.Debug("Could not release the memory of the start", "error", err)
	}
	setsProcessors := os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) > 1
	l := processLoad{at: time.Now(), used: cpuTime()}
	for {
		due := timing.NextTick(time.Now(), interval)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Until(due)):
		}
		wasIdle := l.isIdle
		l.record(due, time.Now(), cpuTime())
		if l.isIdle == wasIdle {
			continue
		}
		if err := loosenTimers(l.isIdle); err != nil {
			log.Debug("Could not set the timer slack", "error", err)
		}
		if setsProcessors && l.isIdle {
			runtime.GOMAXPROCS(1)
		} else if setsProcessors {
			runtime.SetDefaultGOMAXPROCS()
		}
	}
}
