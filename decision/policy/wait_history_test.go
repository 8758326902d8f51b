package policy

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func podWithWait(wait time.Duration) Pod {
	times := wire.AnswerTimes{Count: 150, Typical: wait, OthersTypical: wait}
	for i := 0; wire.LateLimit(i) < wait; i++ {
		times.Late[i] = 150
	}
	return Pod{IsPeer: true, IsInService: true, AreRequestsCounted: true, Connections: 15, Requests: requests{Ended: 150, Times: times}}
}

func TestOnlyAPodThatHasBecomeSlowerIsSlow(t *testing.T) {
	// Each step has the waits of the pod and of its peer in milliseconds, and lasts for some minutes.
	type steps []struct{ own, peer, minutes time.Duration }
	for name, c := range map[string]struct {
		steps
		want bool
	}{
		"it slows down":                          {steps{{20, 20, 5}, {200, 20, 1}}, true},
		"it slows down over hours":               {steps{{50, 50, 60}, {70, 50, 60}, {95, 50, 60}, {130, 50, 60}, {180, 50, 60}}, true},
		"it slows down after a slow dependency":  {steps{{20, 20, 60}, {900, 900, 5}, {20, 20, 1}, {200, 20, 1}}, true},
		"it slows down after a quicker release":  {steps{{300, 300, 600}, {20, 20, 31}, {200, 20, 1}}, true},
		"its peer becomes quick":                 {steps{{200, 200, 5}, {200, 120, 0}, {200, 60, 1}}, false},
		"its peer stays quick for a day":         {steps{{200, 200, 5}, {200, 1, 1440}, {210, 1, 1}}, false},
		"its peer becomes quick in the morning":  {steps{{5, 5, 600}, {200, 200, 1}, {200, 5, 1}}, false},
		"it is the first to do its work again":   {steps{{200, 200, 60}, {900, 900, 1}, {1, 1, 20}, {200, 1, 1}}, false},
		"it gets the retries of refused clients": {steps{{200, 200, 5}, {600, 1, 1}}, false},
		"its peer has refused all along":         {steps{{200, 1, 5}, {400, 1, 1}}, false},
		"its peer becomes quick at a peak":       {steps{{100, 100, 60}, {200, 200, 1}, {200, 100, 0}, {200, 40, 1}}, false},
		"they differ from the start":             {steps{{130, 1, 5}, {1, 1, 1}, {170, 1, 1}}, false},
	} {
		var history WaitHistory
		now, standsOut := atSecond(0), false
		for _, step := range c.steps {
			var s Service
			own, peer := podWithWait(step.own*time.Millisecond), podWithWait(step.peer*time.Millisecond)
			s.Add(own)
			s.Add(peer)
			history = s.FollowWaits(now, history)
			s.AddShare(own)
			s.AddShare(peer)
			standsOut = s.NextSlowness(now, Slowness{}, &own, false).Own > 0
			now = now.Add(step.minutes * time.Minute)
		}
		if standsOut != c.want {
			t.Errorf("%s: the pod stands out: %t", name, standsOut)
		}
	}
}
