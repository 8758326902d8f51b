package cgroup

import "time"

const (
	// CPU usage is averaged over cpuUsageWindow, from readings that are at least cpuUsageSampleInterval apart. The first
	// result is available after minCPUUsageWindow.
	cpuUsageWindow, minCPUUsageWindow, cpuUsageSampleInterval = 30 * time.Second, 10 * time.Second, 5 * time.Second
)

// UsageMeter measures how much of its CPU limit one cgroup uses. The zero value is ready to use.
type UsageMeter struct {
	readings       [cpuUsageWindow/cpuUsageSampleInterval + 1]counterReading // oldest first
	numReadings    int
	percentOfLimit int
}

// PercentOfLimit is zero if there is no limit, or the usage isn't known yet.
func (u *UsageMeter) PercentOfLimit() int { return u.percentOfLimit }

// Add adds a reading.
func (u *UsageMeter) Add(now time.Time, c Counters) {
	if u.numReadings > 0 {
		switch last := u.readings[u.numReadings-1]; {
		case c.CPUTimeUsed < last.CPUTimeUsed || now.Sub(last.at) > cpuUsageWindow:
			// Start over: the counter was reset, or the last reading is too old.
			u.numReadings = 0
		case now.Sub(last.at) < cpuUsageSampleInterval:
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
	if elapsed := now.Sub(first.at); elapsed >= minCPUUsageWindow && c.CPUQuota > 0 && c.CPUPeriod > 0 {
		allowed := elapsed.Seconds() * float64(c.CPUQuota) / float64(c.CPUPeriod)
		// Cap at 100 %, because the limit may have been lowered since the first reading.
		u.percentOfLimit = int(min(100, 100*(c.CPUTimeUsed-first.CPUTimeUsed).Seconds()/allowed+0.5))
	}
}
