package verdict_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestThePeersOfAHungPodKeepTheirLoadForAMinute(t *testing.T) {
	s, hung := newMeasuredService(), podChange{probes: wire.ProbeHung, kernel: wire.ProbeInputUnread}
	s.judgeFor(5*time.Second, hung, podChange{cpuPercent: 70})
	for _, want := range []float64{0.7, 0.2} {
		s.judgeFor(40*time.Second, hung, podChange{cpuPercent: 20})
		if got := s.verdicts["shop/web-1"].Load.AtLeast; got != want {
			t.Errorf("after %v, a peer has the load %v, want %v", s.now.Sub(epoch), got, want)
		}
	}
}

func TestAControllerThatHasJustStartedSeesAPodReturn(t *testing.T) {
	for name, c := range map[string]struct {
		atStart podChange
		want    bool
	}{
		"the pod is still away":   {podChange{isOut: true}, true},
		"it has returned earlier": {podChange{hasBeenAway: true}, true},
		"it has never been away":  {podChange{}, false},
	} {
		s := &measuredService{now: epoch}
		s.judgeFor(0, c.atStart, podChange{})
		if v := s.judgeFor(time.Second, podChange{}, podChange{}); v.ReturnedAt.IsZero() == c.want {
			t.Errorf("%s: it has returned at %v", name, v.ReturnedAt)
		}
	}
}
