package cost

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// partOf returns the part of Rollcall that a process of the lab is, "kubernetes", or "".
func partOf(p procfs.Proc) string {
	args, _ := p.CmdLine() // a process that has ended has none
	if len(args) < 2 {
		return ""
	}
	switch program := filepath.Base(args[0]); {
	case args[0] == "/rollcall":
		return args[1]
	case args[0] == "/usr/local/bin/etcd":
		return "etcd"
	case program == "etcd", strings.HasPrefix(program, "kube"), strings.HasPrefix(program, "containerd"):
		return "kubernetes"
	}
	return ""
}

// BenchmarkIdleCluster compares an installation on the lab with Kubernetes itself. hack/e2e idle runs it.
func BenchmarkIdleCluster(b *testing.B) {
	<-time.After(warmupDuration / 2)
	all, err := procfs.AllProcs()
	if err != nil {
		b.Fatal(err)
	}
	before := map[procfs.Proc]processUsage{}
	for _, p := range all {
		if partOf(p) != "" {
			before[p] = readUsage(b, p.PID)
		}
	}
	<-time.After(2 * measureDuration) // Go collects garbage at least that often
	sums := map[string]float64{}
	for p, start := range before {
		end := readUsage(b, p.PID)
		memory, err := p.ProcSMapsRollup()
		if err != nil {
			b.Fatal(err)
		}
		parts := []string{partOf(p)}
		if parts[0] != "kubernetes" {
			parts = append(parts, "rollcall")
		}
		for _, part := range parts {
			sums[part+"-%core"] += 100 * float64(end.cpuTime-start.cpuTime) / float64(end.sampledAt.Sub(start.sampledAt))
			sums[part+"-proportional-MiB"] += float64(memory.Pss) / (1 << 20)
		}
	}
	if sums["rollcall-%core"] == 0 {
		b.Fatal("no lab with Rollcall is up: run make measure NAME=idle")
	}
	sums["rollcall/kubernetes"], sums["ns/op"] = sums["rollcall-%core"]/sums["kubernetes-%core"], 0
	for unit, value := range sums {
		b.ReportMetric(value, unit)
	}
}
