package vitals

import (
	"math"
	runtimemetrics "runtime/metrics"
	"slices"
	"sync/atomic"
	"time"
)

// schedulerMetric is a histogram of how long goroutines waited for a processor, since the
// process began.
const schedulerMetric = "/sched/latencies:seconds"

// Scheduler measures how long goroutines wait for a processor. If the process has too little
// CPU time, TLS handshakes and records are late, although the event loops answer in time.
type Scheduler struct {
	samples    []runtimemetrics.Sample
	lastCounts []uint64 // the histogram's counts at the last call of Sample
	p99Nanos   atomic.Int64
}

// NewScheduler returns a Scheduler that has measured nothing.
func NewScheduler() *Scheduler {
	return &Scheduler{samples: []runtimemetrics.Sample{{Name: schedulerMetric}}}
}

// Sample measures the scheduling latency since its last call. Only one goroutine may call it.
func (s *Scheduler) Sample() {
	runtimemetrics.Read(s.samples)
	if s.samples[0].Value.Kind() != runtimemetrics.KindFloat64Histogram {
		return // this Go version doesn't have the metric
	}
	h := s.samples[0].Value.Float64Histogram()
	s.p99Nanos.Store(int64(quantileSince(h, s.lastCounts, 0.99)))
	s.lastCounts = append(s.lastCounts[:0], h.Counts...)
}

// Latency returns the 99th percentile between the last two calls of Sample. It is safe for
// concurrent use.
func (s *Scheduler) Latency() time.Duration { return time.Duration(s.p99Nanos.Load()) }

// quantileSince returns the quantile q of the samples that were added to h since lastCounts. The result is
// the upper bound of a bucket, and for the last bucket the lower bound.
func quantileSince(h *runtimemetrics.Float64Histogram, lastCounts []uint64, q float64) time.Duration {
	counts := slices.Clone(h.Counts)
	total := uint64(0)
	for i := range counts {
		if i < len(lastCounts) {
			counts[i] -= lastCounts[i]
		}
		total += counts[i]
	}
	rank := uint64(math.Ceil(q * float64(total)))
	if rank == 0 {
		return 0
	}
	sum := uint64(0)
	for i, n := range counts {
		if sum += n; sum >= rank {
			bound := h.Buckets[i+1]
			if math.IsInf(bound, 1) {
				bound = h.Buckets[i]
			}
			return time.Duration(bound * float64(time.Second))
		}
	}
	return 0
}
