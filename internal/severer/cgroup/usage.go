package cgroup

import "time"

const (
	// CPU usage is averaged over usageWindow, from readings that are at least usageStep apart. The first
	// result is available after usageMinWindow.
	usageWindow, usageMinWindow, usageStep = 30 * time.Second, 10 * time.Second, 5 * time.Second
)

// usageMeter measures how much of its CPU limit one cgroup uses. The zero value is ready to use.
type usageMeter struct {
	readings       [usageWindow/usageStep + 1]counterReading // oldest first
	numReadings    int
	percentOfLimit int // zero if there is no limit, or the usage isn't known yet
}

func (u *usageMeter) addReading(now time.Time, c Counters) {
	if u.numReadings > 0 {
		switch last := u.readings[u.numReadings-1]; {
		case c.CPUUsed < last.CPUUsed || now.Sub(last.at) > usageWindow: // the last reading is from another cgroup, or too old
			u.numReadings = 0
		case now.Sub(last.at) < usageStep:
			return
		}
	}
	if u.numReadings == len(u.readings) {
		u.numReadings = copy(u.readings[:], u.readings[1:])
	}
	u.readings[u.numReadings] = counterReading{now, c}
	u.numReadings++

	u.percentOfLimit = 0
	first := u.readings[0]
	if elapsed := now.Sub(first.at); elapsed >= usageMinWindow && c.CPUQuota > 0 && c.CPUPeriod > 0 {
		allowed := elapsed.Seconds() * float64(c.CPUQuota) / float64(c.CPUPeriod)
		// Cap at 100 %, because the limit may have been lowered since the first reading.
		u.percentOfLimit = int(min(100, 100*(c.CPUUsed-first.CPUUsed).Seconds()/allowed+0.5))
	}
}
