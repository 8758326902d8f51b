package sampler

import (
	"context"
	"encoding/json"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// minReadingInterval limits the number of recentReadings, because a watcher can wake up much more often.
const minReadingInterval = quickScanInterval / 2

// maxRecountWait is how long a report waits for new counts of connections. A controller gives up after 2 s.
const maxRecountWait = 500 * time.Millisecond

// ServeTraffic answers with a wire.TrafficReport. It uses the watchers' last readings, but first has old counts of
// connections renewed, because these can be minutes old while nobody looks.
func (s *Sampler) ServeTraffic(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), maxRecountWait)
	defer cancel()
	for _, replaced := range s.traffic.beginView(s.source.Now()) {
		select {
		case <-replaced:
		case <-ctx.Done():
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.traffic.report(s.source.Now())) // fails only if the caller has gone
}

// nodeTraffic collects the watchers' readings. The watchers' methods do nothing on a nil nodeTraffic.
type nodeTraffic struct {
	mu       sync.Mutex
	readings map[string]recentReadings
	callers  map[string][]netip.Addr
	counts   map[string]connCount
	// viewedAt is when a user last asked for a report.
	viewedAt time.Time
}

// connCount is the number of a pod's connections at its last full scan.
type connCount struct {
	conns int
	at    time.Time
	// wake is that of the pod's watcher. replaced is closed when the count is replaced or forgotten.
	wake, replaced chan struct{}
}

func newNodeTraffic() *nodeTraffic {
	return &nodeTraffic{readings: map[string]recentReadings{}, callers: map[string][]netip.Addr{}, counts: map[string]connCount{}}
}

// setCount forgets the pod's count if c is the zero value.
func (t *nodeTraffic) setCount(podKey string, c connCount) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, ok := t.counts[podKey]; ok {
		close(last.replaced)
		delete(t.counts, podKey)
	}
	if !c.at.IsZero() {
		c.replaced = make(chan struct{})
		t.counts[podKey] = c
	}
}

// beginView notes that a user looks, and wakes the watchers whose counts are old. It returns connCount.replaced of these.
func (t *nodeTraffic) beginView(now time.Time) (replaced []chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.viewedAt = now
	for _, c := range t.counts {
		if now.Sub(c.at) >= shortConnRecountDelay {
			timing.Wake(c.wake)
			replaced = append(replaced, c.replaced)
		}
	}
	return replaced
}

// setCallers keeps the slice.
func (t *nodeTraffic) setCallers(podKey string, callers []netip.Addr) {
	if t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		if _, isCounted := t.readings[podKey]; isCounted {
			t.callers[podKey] = callers
		}
	}
}

// isViewed reports whether a user is probably still asking for reports.
func (t *nodeTraffic) isViewed(now time.Time) bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return now.Sub(t.viewedAt) < wire.RequestWindow
}

func (t *nodeTraffic) record(podKey string, now time.Time, total *outcomes.Counts, waiting int) {
	if t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.readings[podKey] = t.readings[podKey].add(now, total, waiting)
	}
}

// forget must be called when a pod's tap closes, because the totals of the next one start at zero.
func (t *nodeTraffic) forget(podKey string) {
	if t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.readings, podKey)
		delete(t.callers, podKey)
	}
}

func (t *nodeTraffic) report(now time.Time) wire.TrafficReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	report := wire.TrafficReport{Connections: map[string]int{}, Pods: map[string]wire.TrafficSummary{}, Callers: map[string][]netip.Addr{}}
	for podKey, c := range t.counts {
		report.Connections[podKey] = c.conns
	}
	for podKey, readings := range t.readings {
		if summary, ok := readings.summarize(now); ok {
			report.Pods[podKey] = summary
		}
		if callers := t.callers[podKey]; len(callers) > 0 {
			report.Callers[podKey] = callers
		}
	}
	return report
}

// recentReadings has the totals of one port, the oldest first. They span about wire.RequestWindow. Unlike an
// outcomes.Window, they include the requests that the severer's own resets have ended, because clients see those fail.
type recentReadings []requestReading

// requestReading is a part of outcomes.Counts, and the number of open requests.
type requestReading struct {
	at                                                time.Time
	ended, abandoned, dropped, errors, shed, rejected uint64
	answerWaits                                       [outcomes.WaitBuckets]uint64
	waiting                                           int
}

func (r recentReadings) add(now time.Time, total *outcomes.Counts, waiting int) recentReadings {
	if len(r) > 0 && now.Sub(r[len(r)-1].at) < minReadingInterval {
		return r
	}
	for len(r) > 1 && now.Sub(r[0].at) > wire.RequestWindow {
		r = slices.Delete(r, 0, 1)
	}
	return append(r, requestReading{
		at: now, ended: total.Ended(), abandoned: total.Abandoned, dropped: total.Dropped, errors: total.Errors, shed: total.Shed,
		rejected: total.Rejected, answerWaits: total.AnswerWaits, waiting: waiting,
	})
}

// summarize returns false if there is no current reading.
func (r recentReadings) summarize(now time.Time) (wire.TrafficSummary, bool) {
	if len(r) == 0 || now.Sub(r[len(r)-1].at) > wire.RequestWindow {
		return wire.TrafficSummary{}, false
	}
	first, last := &r[0], &r[len(r)-1]
	s := wire.TrafficSummary{
		Ended: last.ended - first.ended, Abandoned: last.abandoned - first.abandoned, Dropped: last.dropped - first.dropped,
		Errors: last.errors - first.errors, Shed: last.shed - first.shed, Rejected: last.rejected - first.rejected, Waiting: last.waiting,
	}
	if s.Ended == 0 {
		return s, true
	}
	s.Failed = s.Abandoned + s.Dropped + s.Errors + s.Shed
	s.PerSecond = roundToHundredths(float64(s.Ended) / last.at.Sub(first.at).Seconds())
	answers := last.answerWaits
	for bucket, earlier := range first.answerWaits {
		answers[bucket] -= earlier
	}
	unanswered := s.Abandoned + s.Dropped
	s.P50Millis, s.P90Millis = percentileMillis(50, answers[:], unanswered), percentileMillis(90, answers[:], unanswered)
	return s, true
}

// percentileMillis estimates how soon a percentage of all requests got an answer, or returns zero if fewer got one.
// Unanswered requests count as the slowest: otherwise a few quick answers would make a hung pod look quick. The answers
// of a bucket are taken to be spread evenly.
func percentileMillis(percent uint64, answers []uint64, unanswered uint64) float64 {
	all := unanswered
	for _, n := range answers {
		all += n
	}
	rank, lower := float64(all*percent)/100, 0.0
	for bucket, n := range answers {
		upper := float64(outcomes.WaitLimit(bucket).Milliseconds())
		if n > 0 && rank <= float64(n) {
			return roundToHundredths(lower + (upper-lower)*rank/float64(n))
		}
		rank, lower = rank-float64(n), upper
	}
	return 0
}

func roundToHundredths(x float64) float64 { return math.Round(100*x) / 100 }
