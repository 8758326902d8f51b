package client

import "time"

// rttGranularity is the minimum amount by which the answer timeout exceeds the smoothed round-trip time. RFC
// 6298 calls it G.
const rttGranularity = 10 * time.Millisecond

// rttEstimator computes the timeout for heartbeat answers from measured round-trip times, as TCP does (RFC
// 6298). There are two differences from TCP. First, every answer is measured, because the client knows which
// heartbeat it belongs to (TCP needs Karn's algorithm). Second, the timeout doesn't double after a late
// answer, because the client must leave a hung server within a known time.
type rttEstimator struct {
	minTimeout, maxTimeout time.Duration
	// smoothedRTT and rttVariation are SRTT and RTTVAR of RFC 6298. smoothedRTT is zero before the first
	// answer.
	smoothedRTT, rttVariation time.Duration
	// fastestRTT and lastRTT are zero before the first answer.
	fastestRTT, lastRTT time.Duration
}

// observe records how long an answer took.
func (r *rttEstimator) observe(d time.Duration) {
	d = max(d, 1)
	r.lastRTT = d
	if r.smoothedRTT == 0 {
		r.smoothedRTT, r.rttVariation, r.fastestRTT = d, d/2, d
		return
	}
	r.fastestRTT = min(r.fastestRTT, d)
	r.rttVariation += ((r.smoothedRTT - d).Abs() - r.rttVariation) / 4
	r.smoothedRTT += (d - r.smoothedRTT) / 8
}

// timeout returns how long to wait for an answer.
func (r *rttEstimator) timeout() time.Duration {
	if r.smoothedRTT == 0 {
		return r.maxTimeout
	}
	return min(max(r.smoothedRTT+max(rttGranularity, 4*r.rttVariation), r.minTimeout), r.maxTimeout)
}

// wasLastAnswerSlow reports whether the last answer took longer than the fastest one by more than a quarter of
// minTimeout. The fastest answer approximates the network's latency, so the difference is time spent waiting.
func (r *rttEstimator) wasLastAnswerSlow() bool { return r.lastRTT-r.fastestRTT > r.minTimeout/4 }
