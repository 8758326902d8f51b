package ui

import (
	"context"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// RecordingCacheTTL is how long the page shows a downloaded recording before it downloads another one.
const RecordingCacheTTL = time.Minute

// RecordingCache holds the recording that the page shows.
type RecordingCache struct {
	// Load reads or downloads the recording.
	Load func(context.Context) (*replay.Recording, error)
	// TTL is how long a loaded recording is reused. 0: forever.
	TTL time.Duration

	mu        sync.Mutex
	recording *replay.Recording
	loadedAt  time.Time
}

// get returns the recording. With isRefresh, the user has asked for a new one.
func (h *RecordingCache) get(ctx context.Context, now time.Time, isRefresh bool) (*replay.Recording, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recording == nil || h.TTL > 0 && (isRefresh || now.Sub(h.loadedAt) >= h.TTL) {
		r, err := h.Load(ctx)
		if err != nil {
			return nil, err
		}
		h.recording, h.loadedAt = r, now
	}
	return h.recording, nil
}

// latencySeries are the latencies of one pod over time, as each observer measured them.
type latencySeries struct {
	StartedAt time.Time `json:"began"`
	EndedAt   time.Time `json:"ended"`
	// SamplesByObserver has pairs of Unix time and latency, both in milliseconds. The latency is 0 while the
	// pod doesn't answer.
	SamplesByObserver map[string][][2]float64 `json:"observers"`
}

func podLatencies(s *replay.Timeline, podName string) latencySeries {
	a := latencySeries{StartedAt: s.StartedAt, EndedAt: s.EndedAt, SamplesByObserver: map[string][][2]float64{}}
	for i := range s.Entries {
		m := &s.Entries[i]
		for _, r := range m.Reports {
			latencyMillis := r.AnswerTimeMillis
			switch wire.ProbeResult(r.Result) {
			case wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable:
				latencyMillis = 0
			default:
				if latencyMillis == 0 { // skip a report without a measured latency
					continue
				}
			}
			if r.Server == podName {
				a.SamplesByObserver[r.Observer] = append(a.SamplesByObserver[r.Observer], [2]float64{float64(m.At.UnixMilli()), latencyMillis})
			}
		}
	}
	return a
}
