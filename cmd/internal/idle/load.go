package idle

import "time"

const (
	// An idle process uses at most idlePercent of a core, apart from bursts of maxBurst.
	idlePercent, maxBurst = 3, 30 * time.Millisecond
	// maxExcess lets a process become idle about ten seconds after its load has ended.
	maxExcess = 300 * time.Millisecond
	// A process with a timer that is later than maxLateness lacks CPU time, however little it has used.
	maxLateness = 100 * time.Millisecond
)

// load decides whether a process is idle.
type load struct {
	at time.Time
	// used is all CPU time of the process. excess is its recent part beyond idlePercent.
	used, excess time.Duration
	isIdle       bool
}

// record takes a measurement that was planned for due.
func (l *load) record(due, now time.Time, used time.Duration) {
	l.excess = min(max(l.excess+used-l.used-now.Sub(l.at)*idlePercent/100, 0), maxExcess)
	if now.Sub(due) > maxLateness {
		l.excess = maxExcess
	}
	l.at, l.used = now, used
	l.isIdle = l.excess == 0 || l.isIdle && l.excess <= maxBurst
}
