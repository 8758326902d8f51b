package main

import (
	"context"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/replay"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// historyGood is how long the page shows a downloaded recording before it downloads another one.
const historyGood = time.Minute

// history is the recording that the page shows.
type history struct {
	// load reads or downloads it.
	load func(context.Context) (*replay.Recording, error)
	// good is how long it is shown. 0: always.
	good time.Duration

	mu       sync.Mutex
	recorded *replay.Recording
	at       time.Time
}

func (h *history) get(ctx context.Context, now time.Time) (*replay.Recording, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recorded == nil || h.good > 0 && now.Sub(h.at) >= h.good {
		r, err := h.load(ctx)
		if err != nil {
			return nil, err
		}
		h.recorded, h.at = r, now
	}
	return h.recorded, nil
}

// answerTimes are how long a server took to answer each observer.
type answerTimes struct {
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`
	// Observers has a list of times and answer times for each, both in milliseconds. The answer time is 0
	// while the server doesn't answer.
	Observers map[string][][2]float64 `json:"observers"`
}

func answersOf(s *replay.Story, server string) answerTimes {
	a := answerTimes{Began: s.Began, Ended: s.Ended, Observers: map[string][][2]float64{}}
	for i := range s.Moments {
		m := &s.Moments[i]
		for _, r := range m.Reports {
			took := r.AnswerMillis
			switch wire.ProbeResult(r.Says) {
			case wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable:
				took = 0
			default:
				if took == 0 { // unknown
					continue
				}
			}
			if r.Server == server {
				a.Observers[r.Observer] = append(a.Observers[r.Observer], [2]float64{float64(m.At.UnixMilli()), took})
			}
		}
	}
	return a
}
