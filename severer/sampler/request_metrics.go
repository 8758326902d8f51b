package sampler

import (
	"errors"
	"log/slog"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// waitBucketStep makes the histogram of waits export only every second bucket that the kernel counts. That limits the
// number of series.
const waitBucketStep = 2

// requestMetrics exports the request counts of the watched pods. It reads them from the kernel at each scrape. On a nil
// requestMetrics, add and remove do nothing.
type requestMetrics struct {
	log                             *slog.Logger
	ended, rejected, waiting, waits *prometheus.Desc

	// mu is held during a scrape, so that no tap is closed meanwhile.
	mu      sync.Mutex
	targets map[outcomes.Tap]*Target
}

func newRequestMetrics(log *slog.Logger) *requestMetrics {
	return &requestMetrics{
		log: log, targets: map[outcomes.Tap]*Target{},
		ended: prometheus.NewDesc("rollcall_requests_total",
			"Requests to a watched pod, by how they have ended: answered, abandoned by the client, dropped by the server, error (5xx, or with failover.onErrors a gRPC call without a message) or shed (503).",
			[]string{"presence", "server", "port", "outcome"}, nil),
		rejected: prometheus.NewDesc("rollcall_requests_rejected_total", "Requests that a watched pod has answered with a 4xx status. They also count as answered.",
			[]string{"presence", "server", "port"}, nil),
		waiting: prometheus.NewDesc("rollcall_requests_waiting", "Requests that wait for a watched pod's answer.",
			[]string{"presence", "server", "port"}, nil),
		waits: prometheus.NewDesc("rollcall_request_wait_seconds", "Time from the end of a request to the first byte of a watched pod's answer, or to its first gRPC message.",
			[]string{"presence", "server", "port"}, nil),
	}
}

func (m *requestMetrics) add(t *Target, tap outcomes.Tap) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.targets[tap] = t
	}
}

func (m *requestMetrics) remove(tap outcomes.Tap) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.targets, tap)
	}
}

// Describe implements prometheus.Collector.
func (m *requestMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- m.ended
	to <- m.rejected
	to <- m.waiting
	to <- m.waits
}

// Collect implements prometheus.Collector. It logs errors, because returning one would fail all the severer's metrics.
func (m *requestMetrics) Collect(to chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for tap, t := range m.targets {
		for _, port := range t.ports() {
			var counts outcomes.Counts
			waits, err := tap.Waits(port)
			if err := errors.Join(err, tap.Read(port, &counts)); err != nil {
				m.log.Warn("Can't read the requests of a server", "server", t.PodKey, "error", err)
				continue
			}
			m.collectPort(to, []string{t.Presence.String(), t.PodKey, strconv.Itoa(int(port))}, &counts, len(waits.Open))
		}
	}
}

func (m *requestMetrics) collectPort(to chan<- prometheus.Metric, labels []string, c *outcomes.Counts, waiting int) {
	for outcome, n := range map[string]uint64{"answered": c.Answered, "abandoned": c.Abandoned, "dropped": c.Dropped, "error": c.Errors, "shed": c.Shed} {
		to <- prometheus.MustNewConstMetric(m.ended, prometheus.CounterValue, float64(n), append(labels, outcome)...)
	}
	to <- prometheus.MustNewConstMetric(m.rejected, prometheus.CounterValue, float64(c.Rejected), labels...)
	to <- prometheus.MustNewConstMetric(m.waiting, prometheus.GaugeValue, float64(waiting), labels...)

	answers, buckets := uint64(0), map[float64]uint64{}
	for i, n := range c.AnswerWaits {
		answers += n
		if i%waitBucketStep == 0 && i < outcomes.WaitBuckets-1 {
			buckets[outcomes.WaitLimit(i).Seconds()] = answers
		}
	}
	to <- prometheus.MustNewConstHistogram(m.waits, answers, float64(c.AnswerWaitMicros)/1e6, buckets, labels...)
}
