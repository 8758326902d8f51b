package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// With more than this, the machine decides a case, and not Rollcall.
const maxStolenShare, maxBusyShare, maxPause = 0.1, 0.95, 500 * time.Millisecond

// disturbance is how much the machine has held a case up.
type disturbance struct {
	// StolenShare is the share of the CPU time that the hypervisor gave to others.
	StolenShare float64
	// BusyShare is the share of the CPU time that was stolen, or used at normal priority. Without spare time,
	// pods without a fault answer late, too.
	BusyShare       float64
	IsBusyOnPurpose bool
	// LongestPause is the longest time for which this program couldn't run.
	LongestPause time.Duration
}

func (d disturbance) isTooLarge() bool {
	return d.StolenShare > maxStolenShare || d.BusyShare > maxBusyShare && !d.IsBusyOnPurpose || d.LongestPause > maxPause
}

// String formats the figures for a table.
func (d disturbance) String() string {
	return fmt.Sprintf("%.0f %% stolen, %.0f %% busy, paused %d ms", 100*d.StolenShare, 100*d.BusyShare, d.LongestPause.Milliseconds())
}

// measureDisturbance measures until its result is called.
func measureDisturbance(ctx context.Context) (stop func() disturbance) {
	const tick = 20 * time.Millisecond
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan disturbance, 1)
	go func() {
		var d disturbance
		before := readCPUTimes()
		for last := time.Now(); timing.Sleep(ctx, tick) == nil; last = time.Now() {
			d.LongestPause = max(d.LongestPause, time.Since(last)-tick)
		}
		after := readCPUTimes()
		total := max(1, after.total-before.total)
		d.StolenShare, d.BusyShare = (after.stolen-before.stolen)/total, 1-(after.spare-before.spare)/total
		result <- d
	}()
	return func() disturbance { cancel(); return <-result }
}

// waitForQuietMachine waits for up to two minutes, because a hypervisor tends to stay busy for a while.
func waitForQuietMachine(ctx context.Context) {
	for range 40 {
		stop := measureDisturbance(ctx)
		if err := timing.Sleep(ctx, 3*time.Second); !stop().isTooLarge() || err != nil {
			return
		}
	}
}

// cpuTimes are sums over all processors, in clock ticks.
type cpuTimes struct{ stolen, spare, total float64 }

// readCPUTimes reads the first line of /proc/stat. The lab needs Linux, so that line exists.
func readCPUTimes() cpuTimes {
	stat, _ := os.ReadFile("/proc/stat")
	var user, nice, system, idle, ioWait, irq, softIRQ, stolen float64
	_, _ = fmt.Sscan(strings.TrimPrefix(string(stat), "cpu"), &user, &nice, &system, &idle, &ioWait, &irq, &softIRQ, &stolen)
	spare := nice + idle + ioWait
	return cpuTimes{stolen, spare, user + system + irq + softIRQ + stolen + spare}
}
