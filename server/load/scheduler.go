package load

import (
	"math"
	runtimemetrics "runtime/metrics"
	"slices"
	"sync/atomic"
	"time"
)

// schedulerLatencyMetric is a histogram of how long goroutines waited for a processor, since the
// process began.
const schedulerLatencyMetric = "/sched/latencies:seconds"

// SchedulerDelay measures how long goroutines wait for a processor. That wait reveals a lack of CPU time, which
// delays TLS handshakes and writes to etcd even while heartbeats are still answered quickly.
type SchedulerDelay struct {
	metricSamples       []runtimemetrics.Sample
	lastHistogramCounts []uint64 // the histogram's counts at the last call of Sample
	p99LatencyNanos     atomic.Int64
}

// NewSchedulerDelay returns a SchedulerDelay that has measured nothing.
func NewSchedulerDelay() *SchedulerDelay {
	return &SchedulerDelay{metricSamples: []runtimemetrics.Sample{{Name: schedulerLatencyMetric}}}
}

// Sample measures the scheduling latency since its last call. Only one goroutine may call it.
func (s *SchedulerDelay) Sample() {
	runtimemetrics.Read(s.metricSamples)
	if s.metricSamples[0].Value.Kind() != runtimemetrics.KindFloat64Histogram {
		return // this Go version doesn't have the metric
	}
	h := s.metricSamples[0].Value.Float64Histogram()
	s.p99LatencyNanos.Store(int64(quantileSince(h, s.lastHistogramCounts, 0.99)))
	s.lastHistogramCounts = append(s.lastHistogramCounts[:0], h.Counts...)
}

// Latency returns the 99th percentile between the last two calls of Sample. It is safe for
// concurrent use.
func (s *SchedulerDelay) Latency() time.Duration { return time.Duration(s.p99LatencyNanos.Load()) }

// quantileSince returns the quantile q of the samples that were added to h since lastHistogramCounts. The result is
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
		sum += n
		if sum >= rank {
			bound := h.Buckets[i+1]
			if math.IsInf(bound, 1) {
				bound = h.Buckets[i]
			}
			return time.Duration(bound * float64(time.Second))
		}
	}
	return 0
}
