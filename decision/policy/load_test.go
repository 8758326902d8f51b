package policy

import (
	"math"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func answersOf(count int, wait time.Duration) wire.AnswerTimes {
	return wire.AnswerTimes{Count: count, Typical: wait}
}

func TestEachMeasurementBoundsTheLoad(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		cpu, queue      int
		calm, answers   wire.AnswerTimes
		atLeast, atMost float64
	}{
		"an idle pod":                        {},
		"few open requests":                  {answers: answersOf(100, 20*ms), atMost: 0.2},
		"requests that wait for a database":  {answers: answersOf(1000, 40*ms), atMost: 4.05},
		"an event loop with a queue":         {queue: 49, answers: answersOf(100, 200*ms), atLeast: 0.7, atMost: 2},
		"a Go server that uses its CPU time": {cpu: 60, answers: answersOf(100, 20*ms), atLeast: 0.6, atMost: 0.6},
		// A single worker needs 50 ms for a request, and gets 10 and then 16 in a second.
		"waits that grow with the requests": {calm: answersOf(100, 100*ms), answers: answersOf(160, 250*ms), atLeast: 0.8, atMost: 4},
		"a dependency that becomes slow":    {calm: answersOf(100, 100*ms), answers: answersOf(100, 250*ms), atMost: 2.5},
		"users after only health checks":    {calm: answersOf(20, ms), answers: answersOf(100, 100*ms), atMost: 1},
	} {
		p := Pod{CPUPercent: c.cpu, QueuePercent: c.queue, Requests: wire.RequestCounts{Times: c.answers}}
		got := EstimateLoad(&p, false, CalmAnswers(c.calm, c.answers))
		if math.Abs(got.AtLeast-c.atLeast) > 0.01 || math.Abs(got.AtMost-c.atMost) > 0.01 {
			t.Errorf("%s: got %+v, want from %v to %v", name, got, c.atLeast, c.atMost)
		}
	}
}

func TestWhetherTheClientsOfAPodFit(t *testing.T) {
	light, unknown, half := Load{AtMost: 0.2}, Load{AtMost: 3}, Load{AtLeast: 0.5, AtMost: 0.5}
	for name, c := range map[string]struct {
		peers []Load
		want  Fit
	}{
		"a single worker would be idle most of the time": {[]Load{light, light}, Fits},
		"nothing shows how many requests are too many":   {[]Load{unknown, unknown}, MayFit},
		"one peer has a backlog for a moment":            {[]Load{light, {IsSaturated: true}}, MayFit},
		"one peer is half full":                          {[]Load{half}, DoesNotFit},
		"two peers are half full":                        {[]Load{half, half}, Fits},
	} {
		room := Room{Leaving: 1}
		for _, l := range c.peers {
			room.Add(l)
		}
		if got := room.Fit(FullLoadPercent / 100.0); got != c.want {
			t.Errorf("%s: got the fit %d, want %d", name, got, c.want)
		}
	}
}
