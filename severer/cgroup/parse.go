package cgroup

import (
	"bytes"
	"math"
	"time"
)

// These functions parse the kernel's files without allocations. They skip invalid content, and the counter
// then stays zero.

// parseCPUStat parses cpu.stat. In cgroup v1, this file doesn't contain the CPU time used.
func parseCPUStat(c *Counters, b []byte) {
	for len(b) > 0 {
		var line []byte
		line, b, _ = bytes.Cut(b, newline)
		key, value, ok := bytes.Cut(line, space)
		if !ok {
			continue
		}
		switch string(key) { // the compiler doesn't allocate for string(key) in a switch
		case "usage_usec":
			parseDurationInto(&c.CPUTimeUsed, value, time.Microsecond)
		case "nr_throttled":
			var count time.Duration
			parseDurationInto(&count, value, 1)
			c.ThrottledPeriods = int64(count)
		case "throttled_usec":
			parseDurationInto(&c.CPUThrottled, value, time.Microsecond)
		case "throttled_time":
			parseDurationInto(&c.CPUThrottled, value, time.Nanosecond)
		}
	}
}

// parseCPUAcctUsage reads cpuacct.usage of version 1.
func parseCPUAcctUsage(c *Counters, b []byte) {
	line, _, _ := bytes.Cut(b, newline)
	parseDurationInto(&c.CPUTimeUsed, line, time.Nanosecond)
}

// parseCPUMax reads cpu.max of version 2. Without a limit, the quota is "max".
func parseCPUMax(c *Counters, b []byte) {
	quota, period, _ := bytes.Cut(b, space)
	parseCPUQuota(c, quota)
	parseCPUPeriod(c, period)
}

// parseCPUQuota parses a quota in microseconds. Without a limit ("-1" or "max"), CPUQuota stays unchanged.
func parseCPUQuota(c *Counters, b []byte) {
	parseDurationInto(&c.CPUQuota, bytes.TrimSpace(b), time.Microsecond)
}

// parseCPUPeriod reads cpu.cfs_period_us of version 1.
func parseCPUPeriod(c *Counters, b []byte) {
	parseDurationInto(&c.CPUPeriod, bytes.TrimSpace(b), time.Microsecond)
}

func parseCPUPressure(c *Counters, b []byte)    { parseFullStallTime(&c.CPUStallTime, b) }
func parseMemoryPressure(c *Counters, b []byte) { parseFullStallTime(&c.MemoryStallTime, b) }

// parseFullStallTime parses a pressure file's line "full", whose total is the time in microseconds in which
// all tasks were stalled. In cpu.pressure, this line exists since Linux 5.13.
func parseFullStallTime(d *time.Duration, b []byte) {
	for len(b) > 0 {
		var line []byte
		line, b, _ = bytes.Cut(b, newline)
		rest, full := bytes.CutPrefix(line, pressureFullLinePrefix)
		for full && len(rest) > 0 {
			var field []byte
			field, rest, _ = bytes.Cut(rest, space)
			if value, ok := bytes.CutPrefix(field, pressureTotalFieldPrefix); ok {
				parseDurationInto(d, value, time.Microsecond)
				return
			}
		}
	}
}

var newline, space, pressureFullLinePrefix, pressureTotalFieldPrefix = []byte("\n"), []byte(" "), []byte("full "), []byte("total=")

// parseDurationInto sets d to the number in digits, multiplied by unit. If digits isn't a number, or the
// number is too large, d stays the same.
func parseDurationInto(d *time.Duration, digits []byte, unit time.Duration) {
	if len(digits) == 0 {
		return
	}
	n, limit := time.Duration(0), math.MaxInt64/unit
	for _, c := range digits {
		if c < '0' || c > '9' || n > (limit-9)/10 {
			return
		}
		n = 10*n + time.Duration(c-'0')
	}
	*d = n * unit
}
