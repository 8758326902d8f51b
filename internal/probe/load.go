package probe

import (
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A load estimate needs minLoadSamples answers, of which minQueuedSamples must have clearly waited in a
	// queue. A single pause of the server can't cause an estimate: it delays only one answer, because the
	// probe sends no request meanwhile.
	minLoadSamples, minQueuedSamples = 10, 4
	// maxLoadSamples and maxSampleAge limit the answers that an estimate uses while the load is steady. Many
	// are needed: with 30 answers, chance alone moves the estimate by 9 percentage points, and each change is
	// written to etcd.
	maxLoadSamples, maxSampleAge = 512, 20 * time.Minute
	// handshakeNoiseSamples is how many recent TCP handshakes are used to estimate the delays of the network
	// and the agent.
	handshakeNoiseSamples = 32
	// An answer has clearly waited in a queue if its latency exceeds the baseline by more than
	// queueWaitFactor × baseline + queueWaitMargin. So a health check may vary from 3 to 15 ms without
	// looking like load.
	queueWaitFactor, queueWaitMargin = 3, 4 * time.Millisecond
	// An extra delay only counts as queueing if it is handshakeNoiseFactor times as long as a slow TCP
	// handshake.
	handshakeNoiseFactor = 3
	// fastClusterStdDevs is by how many standard deviations the fastest answers must outnumber the slightly
	// slower ones before a first load estimate. changePointThreshold is the gain in log-likelihood that
	// proves a change of the load. Both values come from the simulations in the tests.
	fastClusterStdDevs, changePointThreshold = 1.5, 2.5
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
	samples     []loadSample // since the load last changed, oldest first
	loadPercent int
}

type loadSample struct {
	unixSeconds               int64
	handshakeTime, answerTime time.Duration
}

// Load returns the estimate in percent, as wire.LoadToReport reports it.
func (m *LoadMeter) Load() int { return m.loadPercent }

// Add records a good answer on a new connection. handshake is the time to connect, and took is the answer's
// latency after that.
func (m *LoadMeter) Add(now time.Time, handshake, took time.Duration) {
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
	if n := m.findChangePoint(fast + margin); n > 0 {
		m.dropOldest(n)
		fast, margin = m.baselineLatency()
	}
	m.loadPercent = wire.LoadToReport(m.loadPercent, m.estimateLoad(fast, margin))
}

func (m *LoadMeter) dropOldest(n int) { m.samples = slices.Delete(m.samples, 0, n) }

// baselineLatency returns how long an answer takes without a wait, and how much longer it takes if it has
// clearly waited. The server's kernel completes a handshake without the server's process. So slow
// handshakes show delays of the network or of this agent, and those must not count as waits.
func (m *LoadMeter) baselineLatency() (fast, margin time.Duration) {
	var buffer [maxLoadSamples]time.Duration
	times := buffer[:0]
	for _, s := range m.samples {
		times = append(times, s.answerTime)
	}
	slices.Sort(times)
	fast = times[1+len(times)/16] // a low percentile, because the fastest answer may be an outlier

	times = buffer[:0]
	for _, s := range m.samples[max(0, len(m.samples)-handshakeNoiseSamples):] {
		times = append(times, s.handshakeTime)
	}
	slices.Sort(times)
	noise := times[len(times)*7/8]
	return fast, max(queueWaitFactor*fast+queueWaitMargin, handshakeNoiseFactor*noise)
}

// findChangePoint returns how many samples are from before the load changed. It returns zero if the load
// hasn't changed, or too few samples have come since.
//
// It splits the samples where the shares of answers slower than limit differ most. A likelihood-ratio test
// then checks that the difference isn't chance.
func (m *LoadMeter) findChangePoint(limit time.Duration) int {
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
	if gain < math.Log(float64(n))+changePointThreshold { // the threshold grows with n, because more samples offer more splits that fit by chance
		return 0
	}
	return point
}

// logLikelihood returns the logarithm of the probability of a sequence with k waits in n answers, if
// each waits with the probability k/n.
func logLikelihood(k, n int) float64 {
	if k == 0 || k == n {
		return 0
	}
	p := float64(k) / float64(n)
	return float64(k)*math.Log(p) + float64(n-k)*math.Log(1-p)
}

// estimateLoad returns the share of answers that have waited, in percent.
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
	// A server that is sometimes idle answers those probes with nearly the same latency, so the fast answers
	// form a cluster. Without such a cluster, the variation comes from the health check itself, and not from
	// load. A first estimate needs an especially clear cluster.
	needed := float64(nearFastCount)
	if m.loadPercent == 0 {
		needed += fastClusterStdDevs * math.Sqrt(float64(fastCount+nearFastCount))
	}
	if shortWaits+longWaits < minQueuedSamples || float64(fastCount) <= needed {
		return 0
	}
	// Waits below the margin can't be seen directly. Assume that they are about as frequent as those just
	// above it.
	return 100 * (min(nearFastCount+ambiguousCount, shortWaits) + shortWaits + longWaits) / len(m.samples)
}
