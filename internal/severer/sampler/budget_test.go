package sampler

import (
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestLongPollsOfNeighboursCostLittleAndHideNoDeadlock(t *testing.T) {
	node, now := newSampler(Config{}).scanLimiter, time.Unix(1000, 0)
	budgets, scannedAt := make([]scanBudget, 100), make([]time.Time, 100)
	for i := range budgets {
		budgets[i] = newScanBudget(node)
	}
	// minute lets each pod ask once a second. The last one always finds the node's budget empty.
	minute := func(needOfLast scanNeed) (ofOthers, ofLast int) {
		for range 60 {
			now = now.Add(time.Second)
			for i, b := range budgets {
				need, count := routineScan, &ofOthers
				if i == len(budgets)-1 {
					need, count = needOfLast, &ofLast
				}
				if b.take(need, scannedAt[i], now) {
					scannedAt[i], *count = now, *count+1
				}
			}
		}
		return ofOthers, ofLast
	}
	minute(routineScan)
	for _, c := range []struct {
		name string
		need scanNeed
		want int
	}{
		{"a new silence gets a scan every 4 s", silenceScan, 15},
		{"a lasting one uses the reserve up", silenceScan, 3},
		{"unread input has no limit", requiredScan, 60},
	} {
		if others, got := minute(c.need); got != c.want || others != 60*nodeScansPerSecond {
			t.Errorf("%s: %d scans, want %d. The other pods had %d", c.name, got, c.want, others)
		}
	}
}

func TestAPodThatCannotLookAtItsSilenceIsNoAnsweringPeer(t *testing.T) {
	var reported wire.Observation
	empty := rate.NewLimiter(0, 0)
	w := serverWatcher{budget: scanBudget{empty, empty}, isServerSuspect: func() bool { return false }, publish: func(o wire.Observation) { reported = o }}
	w.waits.UsualSilence = 30 * time.Second
	for _, silence := range []time.Duration{20 * time.Second, 40 * time.Second} {
		if w.mayScan(w.needOfSilence(silence), time.Unix(1000, 0)) || (reported.Waits.Silence > 0) != (silence > w.waits.UsualSilence) || reported.Waits.Unanswered > 0 {
			t.Errorf("after a silence of %v, it reports %+v", silence, reported.Waits)
		}
	}
}
