package cgroup

import (
	"bytes"
	"math"
	"time"
)

// These functions read the kernel's files without allocations. They skip what they can't read, and
// the counter then stays zero.

// readStat reads cpu.stat. In version 1, this file has no used time.
func readStat(c *Counters, b []byte) {
	for len(b) > 0 {
		var line []byte
		line, b, _ = bytes.Cut(b, newline)
		key, value, ok := bytes.Cut(line, space)
		if !ok {
			continue
		}
		switch string(key) { // string(key) is not copied here
		case "usage_usec":
			set(&c.Used, value, time.Microsecond)
		case "throttled_usec":
			set(&c.Throttled, value, time.Microsecond)
		case "throttled_time":
			set(&c.Throttled, value, time.Nanosecond)
		}
	}
}

// readUsage reads cpuacct.usage of version 1.
func readUsage(c *Counters, b []byte) {
	line, _, _ := bytes.Cut(b, newline)
	set(&c.Used, line, time.Nanosecond)
}

// readMax reads cpu.max of version 2. Without a limit, the quota is "max".
func readMax(c *Counters, b []byte) {
	quota, period, _ := bytes.Cut(b, space)
	readQuota(c, quota)
	readPeriod(c, period)
}

// readQuota reads cpu.cfs_quota_us of version 1. Without a limit, it is -1.
func readQuota(c *Counters, b []byte) { set(&c.Quota, bytes.TrimSpace(b), time.Microsecond) }

// readPeriod reads cpu.cfs_period_us of version 1.
func readPeriod(c *Counters, b []byte) { set(&c.Period, bytes.TrimSpace(b), time.Microsecond) }

func readProcessors(c *Counters, b []byte) { readPressure(&c.Processors, b) }
func readMemory(c *Counters, b []byte)     { readPressure(&c.Memory, b) }

// readPressure reads the total of the line "full", in microseconds. In cpu.pressure, this line
// exists since Linux 5.13.
func readPressure(d *time.Duration, b []byte) {
	for len(b) > 0 {
		var line []byte
		line, b, _ = bytes.Cut(b, newline)
		rest, full := bytes.CutPrefix(line, wholly)
		for full && len(rest) > 0 {
			var field []byte
			field, rest, _ = bytes.Cut(rest, space)
			if value, is := bytes.CutPrefix(field, total); is {
				set(d, value, time.Microsecond)
				return
			}
		}
	}
}

var newline, space, wholly, total = []byte("\n"), []byte(" "), []byte("full "), []byte("total=")

// set sets d to the number in digits, in this unit. If digits isn't a number, or the number is too
// large, d stays the same.
func set(d *time.Duration, digits []byte, unit time.Duration) {
	if len(digits) == 0 {
		return
	}
	n, most := time.Duration(0), math.MaxInt64/unit
	for _, c := range digits {
		if c < '0' || c > '9' || n > (most-9)/10 {
			return
		}
		n = 10*n + time.Duration(c-'0')
	}
	*d = n * unit
}
