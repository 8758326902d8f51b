package cgroup

import "time"

const (
	// The usage is measured over usageWindow, with readings that are at least usageStep apart. It is
	// known after usageMinWindow.
	usageWindow, usageMinWindow, usageStep = 30 * time.Second, 10 * time.Second, 5 * time.Second
)

// usageMeter measures how much of its CPU limit one cgroup uses. The zero value is ready to use.
type usageMeter struct {
	readings [usageWindow/usageStep + 1]look // oldest first
	n        int
	percent  int // zero if there is no limit, or the usage isn't known yet
}

// add takes a reading.
func (u *usageMeter) add(now time.Time, c Counters) {
	if u.n > 0 {
		switch last := u.readings[u.n-1]; {
		case c.Used < last.Used || now.Sub(last.at) > usageWindow: // from another cgroup, or too old
			u.n = 0
		case now.Sub(last.at) < usageStep:
			return
		}
	}
	if u.n == len(u.readings) {
		u.n = copy(u.readings[:], u.readings[1:])
	}
	u.readings[u.n] = look{now, c}
	u.n++

	u.percent = 0
	first := u.readings[0]
	if passed := now.Sub(first.at); passed >= usageMinWindow && c.Quota > 0 && c.Period > 0 {
		allowed := passed.Seconds() * float64(c.Quota) / float64(c.Period)
		// The limit may have been lowered since the first reading.
		u.percent = int(min(100, 100*(c.Used-first.Used).Seconds()/allowed+0.5))
	}
}
