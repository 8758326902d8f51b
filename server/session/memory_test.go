package session

import (
	"runtime"
	"testing"
	"time"
)

// BenchmarkMemory measures the memory for each of a million sessions, including the client ID.
func BenchmarkMemory(b *testing.B) {
	const n = 1_000_000
	for b.Loop() {
		before := liveHeapBytes()
		table, _, _ := newFilledTable(b, n, 10*time.Second)
		b.ReportMetric(float64(liveHeapBytes()-before)/n, "B/session")
		runtime.KeepAlive(table)
	}
}

func liveHeapBytes() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
