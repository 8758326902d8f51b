package main

import "time"

const (
	// An idle process uses at most idlePercent of a core, apart from bursts of maxLoadBurst.
	idlePercent, maxLoadBurst = 3, 30 * time.Millisecond
	// maxLoadExcess lets a process become idle about ten seconds after its load has ended.
	maxLoadExcess = 300 * time.Millisecond
	// A process with a timer that is later than maxTickLateness lacks CPU time, however little it has used.
	maxTickLateness = 100 * time.Millisecond
)

// processLoad decides whether a process is idle.
type processLoad struct {
	at time.Time
	// used is all CPU time of the process. excess is its recent part beyond idlePercent.
	used, excess time.Duration
	isIdle       bool
}

// record takes a measurement that was planned for due.
func (l *processLoad) record(due, now time.Time, used time.Duration) {
	l.excess = min(max(l.excess+used-l.used-now.Sub(l.at)*idlePercent/100, 0), maxLoadExcess)
	if now.Sub(due) > maxTickLateness {
		l.excess = maxLoadExcess
	}
	l.at, l.used = now, used
	l.isIdle = l.excess == 0 || l.isIdle && l.excess <= maxLoadBurst
}
