package cgroup

import (
	"fmt"
	"os"
	"testing"
	"time"
)

func TestLoadIsTheUsedShareOfTheCPULimit(t *testing.T) {
	const ms = time.Millisecond
	for _, v1 := range []bool{false, true} {
		pod := "kubepods/pod" + podUID
		n, dir := newFakeCgroupFS(v1, pod, "%s"), t.TempDir()
		n.writeToDisk(t, dir)
		p, err := Open(os.DirFS(dir), podUID, []string{webContainerID})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		now, used := time.Unix(1, 0), time.Duration(0)
		for _, tt := range []struct {
			name               string
			duration           time.Duration
			perSecond          time.Duration
			podQuota, ownQuota time.Duration // per 100 ms
			want               int
		}{
			{"the first seconds don't count", 10 * time.Second, 300 * ms, 0, 50 * ms, 0},
			{"the container has a limit", 5 * time.Second, 300 * ms, 0, 50 * ms, 60},
			{"the higher share counts", 5 * time.Second, 300 * ms, 100 * ms, 50 * ms, 60},
			{"only the pod has a limit", 5 * time.Second, 300 * ms, 100 * ms, 0, 30},
			{"there is no limit", 10 * time.Second, 300 * ms, 0, 0, 0},
			{"the limit was lowered", 5 * time.Second, 300 * ms, 0, 10 * ms, 100},
			{"the container was idle for half of the time", 15 * time.Second, 0, 0, 50 * ms, 30},
			{"the container was idle all the time", 15 * time.Second, 0, 0, 50 * ms, 0},
		} {
			for range tt.duration / cpuUsageSampleInterval {
				now, used = now.Add(cpuUsageSampleInterval), used+tt.perSecond*(cpuUsageSampleInterval/time.Second)
				n.setCounters(pod, Counters{CPUTimeUsed: used, CPUQuota: tt.podQuota})
				n.setCounters(fmt.Sprint(pod, "/", webContainerID), Counters{CPUTimeUsed: used, CPUQuota: tt.ownQuota})
				n.writeToDisk(t, dir)
				if _, err := p.ReadPressure(now, 2*time.Second); err != nil {
					t.Fatal(err)
				}
			}
			if got := p.CPULoadPercent(); got != tt.want {
				t.Errorf("version 1 is %v, %s: got %d %%, want %d %%", v1, tt.name, got, tt.want)
			}
		}
	}
}

func TestUsageStartsAgainAfterResetOrGap(t *testing.T) {
	for name, next := range map[string]struct{ after, used time.Duration }{
		"the counter starts again": {time.Second, 0},
		"the last reading is old":  {time.Minute, time.Minute},
	} {
		var u UsageMeter
		start := time.Unix(1, 0)
		add := func(after, used time.Duration) {
			u.Add(start.Add(after), Counters{CPUTimeUsed: used, CPUQuota: time.Second, CPUPeriod: time.Second})
		}
		add(0, 0)
		add(minCPUUsageWindow, minCPUUsageWindow/2)
		before := u.percentOfLimit
		add(minCPUUsageWindow+next.after, next.used)
		if before != 50 || u.percentOfLimit != 0 {
			t.Errorf("%s: got %d %% and then %d %%, want 50 %% and none", name, before, u.percentOfLimit)
		}
	}
}
