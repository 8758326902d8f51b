package load

import (
	"context"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"
)

// TestFreedMemoryIsReturnedToSystem fills the heap and frees it again. Then it waits until the memory
// is returned to the system.
func TestFreedMemoryIsReturnedToSystem(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- TrimMemory(ctx, TrimConfig{GCPercent: 400}) }()
	garbage := make([][]byte, 64)
	for i := range garbage {
		garbage[i] = make([]byte, 1<<20)
		for j := 0; j < len(garbage[i]); j += 4096 {
			garbage[i][j] = 1
		}
	}
	runtime.KeepAlive(garbage) // the garbage can be collected after this line
	held := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}}
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		metrics.Read(held)
		if held[0].Value.Uint64()+held[1].Value.Uint64() < 32<<20 {
			break
		}
		select {
		case <-again.C:
		case <-deadline.C:
			t.Fatal("memory was not given back")
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

func TestTrimmerReturnsMemoryOnlyAtRest(t *testing.T) {
	const mb = 1 << 20
	now := time.Unix(1000, 0)
	for _, test := range []struct {
		name string
		k    trimmer
		s    heapStats
		want bool
	}{
		{"at rest with garbage", trimmer{}, heapStats{totalAllocatedBytes: 0, liveBytes: 20 * mb, retainedBytes: 30 * mb}, true},
		{"in a rush", trimmer{}, heapStats{totalAllocatedBytes: 10 * mb, liveBytes: 20 * mb, retainedBytes: 30 * mb}, false},
		{"at rest and tidy", trimmer{}, heapStats{liveBytes: 20 * mb, retainedBytes: 22 * mb}, false},
		{"memory that can't be released is left", trimmer{unreleasableBytes: 9 * mb}, heapStats{liveBytes: 20 * mb, retainedBytes: 30 * mb}, false},
		{"memory isn't released again too soon", trimmer{lastTrimAt: now.Add(-time.Second)}, heapStats{liveBytes: 20 * mb, retainedBytes: 30 * mb}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := test.k.shouldTrimGivenStats(test.s, now); got != test.want {
				t.Errorf("got %v", got)
			}
		})
	}
}
