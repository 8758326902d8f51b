package cgroup

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestCgroupFilesOfAllKernelsAreParsed(t *testing.T) {
	for _, tt := range []struct {
		name string
		read func(*Counters, []byte)
		text string
		want Counters
	}{
		{"cpu.stat of version 2", parseCPUStat, "usage_usec 3812\nuser_usec 2000\nsystem_usec 1812\nnr_periods 10\nnr_throttled 9\nthrottled_usec 8820000\n",
			Counters{CPUTimeUsed: 3812 * time.Microsecond, CPUThrottled: 8820 * time.Millisecond, ThrottledPeriods: 9}},
		{"of a cgroup without a limit", parseCPUStat, "usage_usec 3812\nuser_usec 2000\nsystem_usec 1812\n", Counters{CPUTimeUsed: 3812 * time.Microsecond}},
		{"of version 1", parseCPUStat, "nr_periods 10\nnr_throttled 9\nthrottled_time 8820000000\n", Counters{CPUThrottled: 8820 * time.Millisecond, ThrottledPeriods: 9}},
		{"cpuacct.usage", parseCPUAcctUsage, "1234567\n", Counters{CPUTimeUsed: 1234567}},
		{"cpu.pressure", parseCPUPressure, "some avg10=0.00 avg60=0.00 avg300=0.00 total=99\nfull avg10=1.00 avg60=0.00 avg300=0.00 total=7\n", Counters{CPUStallTime: 7 * time.Microsecond}},
		{"cpu.pressure of old kernels", parseCPUPressure, "some avg10=0.00 avg60=0.00 avg300=0.00 total=99\n", Counters{}},
		{"memory.pressure", parseMemoryPressure, "some total=99\nfull total=8", Counters{MemoryStallTime: 8 * time.Microsecond}},
		{"nothing", parseCPUStat, "", Counters{}},
		{"an invalid number", parseCPUStat, "usage_usec -1\nthrottled_usec 1e9\n", Counters{}},
		{"a number that is too large", parseCPUStat, "throttled_usec 9223372036854775807\nusage_usec 1\n", Counters{CPUTimeUsed: time.Microsecond}},
		{"as large as may be", parseCPUAcctUsage, "9223372036854775799", Counters{CPUTimeUsed: math.MaxInt64 - 8}},
		{"a line that is cut off", parseMemoryPressure, "full avg10=0.00 tot", Counters{}},
	} {
		var got Counters
		tt.read(&got, []byte(tt.text))
		if got != tt.want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// Whatever a file contains, counters must not be negative, and each parser sets only its own counters.
func FuzzCgroupFiles(f *testing.F) {
	f.Add("usage_usec 3812\nnr_periods 10\nthrottled_usec 88\n")
	f.Add("nr_periods 10\nthrottled_time 8820000000\n")
	f.Add("123\n")
	f.Add(strings.Repeat("full total=18446744073709551615 ", 3))
	f.Fuzz(func(t *testing.T, text string) {
		for name, read := range map[string]func(*Counters, []byte){"stat": parseCPUStat, "usage": parseCPUAcctUsage, "processors": parseCPUPressure, "memory": parseMemoryPressure} {
			var c Counters
			read(&c, []byte(text))
			if c.CPUTimeUsed < 0 || c.CPUThrottled < 0 || c.ThrottledPeriods < 0 || c.CPUStallTime < 0 || c.MemoryStallTime < 0 {
				t.Errorf("%s: %+v", name, c)
			}
			if name != "memory" && c.MemoryStallTime != 0 || name != "processors" && c.CPUStallTime != 0 || name != "stat" && c.CPUThrottled != 0 {
				t.Errorf("%s sets counters of another file: %+v", name, c)
			}
			var again Counters
			read(&again, []byte(text+"\nnonsense"))
			if name == "stat" && again != c {
				t.Errorf("a line more changes %+v to %+v", c, again)
			}
		}
	})
}
