package sampler

import (
	"math"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

const (
	// The share is a mean of about queueSamples scans. A queue triggers extra scans, which would inflate the
	// share. So a scan that follows another within minQueueSampleGap doesn't count.
	queueSamples, minQueueSampleGap = 20, 700 * time.Millisecond
	// Each report is a write to etcd, so it needs a change of minQueueChange percent. A smaller share is reported as zero.
	minQueueChange = 15
)

// queueShare estimates wire.ClientWaits.QueuePercent from the scans.
type queueShare struct {
	mean      float64
	samples   int
	sampledAt time.Time
	reported  int
}

// add notes whether a scan has found a queue.
func (q *queueShare) add(now time.Time, hasQueue bool) {
	if now.Sub(q.sampledAt) < minQueueSampleGap {
		return
	}
	percent := 0.0
	if hasQueue {
		percent = 100
	}
	q.sampledAt, q.samples = now, min(q.samples+1, queueSamples)
	q.mean += (percent - q.mean) / float64(q.samples)
	if q.samples < queueSamples/2 || math.Abs(math.Round(q.mean)-float64(q.reported)) < minQueueChange {
		return
	}
	q.reported = int(math.Round(q.mean))
	if q.reported < minQueueChange {
		q.reported = 0
	}
}

// noteQueue skips a queue while the pod answers no client. That is a stall, and says nothing about its load.
func (w *podWatcher) noteQueue(now time.Time, hasQueue bool) {
	if !hasQueue || now.Sub(w.requests.silence.WorkedAt()) < policy.MinWait {
		w.queueShare.add(now, hasQueue)
	}
}
