package probe

import (
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A load estimate requires at least minLoadSamples answers. At least minDelayedAnswers of them must be
	// slow enough to show that the request waited in the server's queue. A single pause of the server
	// therefore doesn't look like load: it delays only one answer, because the probe sends no other request
	// meanwhile.
	minLoadSamples, minDelayedAnswers = 10, 4
	// maxLoadSamples and maxSampleAge limit the number and the age of the answers that a load estimate is
	// based on. The limits are high to keep the estimate stable: with only 30 answers it would vary by 9
	// percentage points at random, and each change is written to etcd.
	maxLoadSamples, maxSampleAge = 512, 20 * time.Minute
	// recentHandshakeSamples is how many recent TCP handshakes are used to estimate the delays of the network
	// and the agent.
	recentHandshakeSamples = 32
	// A request counts as having waited in the server's queue if its latency exceeds the baseline latency by
	// more than queuedLatencyFactor × baseline + queuedLatencyMargin. For example, the latency of a health
	// check may vary between 3 and 15 ms without looking like load.
	queuedLatencyFactor, queuedLatencyMargin = 3, 4 * time.Millisecond
	// minWaitToHandshakeRatio keeps network delays from looking like load. Extra latency counts as waiting in
	// the server's queue only if it is this many times as long as a slow TCP handshake.
	minWaitToHandshakeRatio = 3
	// These are the thresholds of two statistical tests, tuned with the simulations in the unit tests. Before
	// any load is reported, the fastest answers must outnumber the slightly slower ones by
	// fastAnswerExcessStdDevs standard deviations. A change of the load is detected if it improves the
	// log-likelihood of the samples by loadChangeMinLogLikelihood plus a term for their number.
	fastAnswerExcessStdDevs, loadChangeMinLogLikelihood = 1.5, 2.5
)

// LoadMeter estimates how busy a server is, from the share of probes that had to wait behind other work. If
// probes come at random moments, this share is the utilisation of a server with one event loop (Wolff,
// "Poisson Arrivals See Time Averages", 1982). A server with many workers makes few probes wait, so its load
// seems lower than it is.
//
// If the estimates are too high, the other servers seem to lack room, and a hung server stays in service. So
// if in doubt, the estimate is zero.
//
// The zero value is ready to use. Only one goroutine may use it.
type LoadMeter struct {
	samples     []loadSample // answers since the load last changed, oldest first
	loadPercent int
}

type loadSample struct {
	unixSeconds               int64
	handshakeTime, answerTime time.Duration
}

// LoadPercent returns the estimated load of the server in percent, as smoothed by wire.LoadToReport.
func (m *LoadMeter) LoadPercent() int { return m.loadPercent }

// SampleCount returns the number of answers that the estimate is based on.
func (m *LoadMeter) SampleCount() int { return len(m.samples) }

// AddSample records a successful answer on a new connection, and updates the load estimate. handshake is the
// duration of the TCP handshake, and took is the latency of the answer after the handshake.
func (m *LoadMeter) AddSample(now time.Time, handshake, took time.Duration) {
	oldest := now.Add(-maxSampleAge).Unix()
	m.dropOldest(max(len(m.samples)+1-maxLoadSamples, 0))
	for len(m.samples) > 0 && m.samples[0].unixSeconds < oldest {
		m.dropOldest(1)
	}
	m.samples = append(m.samples, loadSample{now.Unix(), handshake, took})
	if len(m.samples) < minLoadSamples {
		m.loadPercent = 0
		return
	}
	fast, margin := m.baselineLatency()
	if n := m.findLoadChangeIndex(fast + margin); n > 0 {
		m.dropOldest(n)
		fast, margin = m.baselineLatency()
	}
	m.loadPercent = wire.LoadToReport(m.loadPercent, m.estimateLoad(fast, margin))
}

func (m *LoadMeter) dropOldest(n int) { m.samples = slices.Delete(m.samples, 0, n) }

// baselineLatency returns the latency of a request that didn't wait in the server's queue (fast), and the
// extra latency above which a request counts as having waited (margin). The margin grows if TCP handshakes
// are slow. The server's kernel completes handshakes on its own, so slow ones show delays in the network or
// in this agent, which must not count as load.
func (m *LoadMeter) baselineLatency() (fast, margin time.Duration) {
	var buffer [maxLoadSamples]time.Duration
	times := buffer[:0]
	for _, s := range m.samples {
		times = append(times, s.answerTime)
	}
	slices.Sort(times)
	fast = times[1+len(times)/16] // Use a low percentile instead of the minimum, which may be an outlier.

	times = buffer[:0]
	for _, s := range m.samples[max(0, len(m.samples)-recentHandshakeSamples):] {
		times = append(times, s.handshakeTime)
	}
	slices.Sort(times)
	noise := times[len(times)*7/8]
	return fast, max(queuedLatencyFactor*fast+queuedLatencyMargin, minWaitToHandshakeRatio*noise)
}

// findLoadChangeIndex returns the index of the first sample after a change of the server's load. It returns
// zero if the load hasn't changed, or if there are too few samples since the change.
//
// It looks for the index at which the share of answers slower than limit differs most between the earlier and
// the later samples. A likelihood-ratio test then checks that the difference is significant.
func (m *LoadMeter) findLoadChangeIndex(limit time.Duration) int {
	n, totalWaits := len(m.samples), 0
	for _, s := range m.samples {
		if s.answerTime > limit {
			totalWaits++
		}
	}
	point, waitsBefore, waits, best := 0, 0, 0, 0.0
	for i := 1; i < n; i++ {
		if m.samples[i-1].answerTime > limit {
			waits++
		}
		excess := float64(waits*n - totalWaits*i)
		if score := excess * excess / float64(i*(n-i)); score > best {
			point, waitsBefore, best = i, waits, score
		}
	}
	if n-point < minLoadSamples {
		return 0
	}
	gain := logLikelihood(waitsBefore, point) + logLikelihood(totalWaits-waitsBefore, n-point) - logLikelihood(totalWaits, n)
	if gain < math.Log(float64(n))+loadChangeMinLogLikelihood { // The threshold grows with the number of samples, because more samples make a false match more likely.
		return 0
	}
	return point
}

// logLikelihood returns the log-likelihood of a sequence of n answers of which k were delayed, assuming that
// each answer is delayed independently with probability k/n.
func logLikelihood(k, n int) float64 {
	if k == 0 || k == n {
		return 0
	}
	p := float64(k) / float64(n)
	return float64(k)*math.Log(p) + float64(n-k)*math.Log(1-p)
}

// estimateLoad returns the percentage of probe requests that had to wait in the server's queue.
func (m *LoadMeter) estimateLoad(fast, margin time.Duration) int {
	var fastCount, nearFastCount, ambiguousCount, shortWaits, longWaits int
	for _, s := range m.samples {
		switch wait := s.answerTime - fast; {
		case wait < -margin/8:
		case wait <= margin/8:
			fastCount++
		case wait <= margin/2:
			nearFastCount++
		case wait <= margin:
			ambiguousCount++
		case wait <= 2*margin:
			shortWaits++
		default:
			longWaits++
		}
	}
	// A server answers with nearly constant latency whenever it is idle, so the fastest answers should form a
	// cluster. If they don't, the latency varies because of the health check itself and not because of load.
	// Require a clearer cluster as long as the reported load is zero.
	needed := float64(nearFastCount)
	if m.loadPercent == 0 {
		needed += fastAnswerExcessStdDevs * math.Sqrt(float64(fastCount+nearFastCount))
	}
	if shortWaits+longWaits < minDelayedAnswers || float64(fastCount) <= needed {
		return 0
	}
	// Waits that are shorter than the margin can't be told apart from noise. Assume that they are about as
	// frequent as waits that are slightly longer than the margin.
	return 100 * (min(nearFastCount+ambiguousCount, shortWaits) + shortWaits + longWaits) / len(m.samples)
}
