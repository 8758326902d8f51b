package sever

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

var testStartTime = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// However irregular the calls are, the tokenBucket must never allow more than the first wave plus rate ×
// time.
func TestThePaceIsNeverExceeded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rate, wave := rapid.Float64Range(1, 5000).Draw(t, "rate"), rapid.IntRange(0, 1000).Draw(t, "firstWave")
		var p tokenBucket
		now, taken := testStartTime, 0
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			due := p.refill(now, rate, wave)
			n := min(due, rapid.IntRange(0, 2000).Draw(t, "there are"))
			p.consume(n)
			taken += n
			if maxAllowed := float64(wave) + rate*now.Sub(testStartTime).Seconds(); float64(taken) > maxAllowed+1e-6 {
				t.Fatalf("%d connections may be closed after %v, want at most %.1f", taken, now.Sub(testStartTime), maxAllowed)
			}
			now = now.Add(time.Duration(rapid.IntRange(0, 3000).Draw(t, "wait")) * time.Millisecond)
		}
	})
}

func TestFrequentCallsGetFullPace(t *testing.T) {
	var p tokenBucket
	taken, now := 0, testStartTime
	for ; now.Sub(testStartTime) <= 10*time.Second; now = now.Add(70 * time.Millisecond) {
		n := p.refill(now, 33, 10)
		p.consume(n)
		taken += n
	}
	if taken < 10+33*9 || taken > 10+33*10 {
		t.Errorf("%d connections may be closed within 10 s, want about 340, a first wave of 10 and 33 a second", taken)
	}
}

func TestPaceDoesNotCatchUpAfterIdleTime(t *testing.T) {
	var p tokenBucket
	p.consume(p.refill(testStartTime, 100, 10))
	if n := p.refill(testStartTime.Add(time.Hour), 100, 10); n > 50 {
		t.Errorf("after an idle hour, %d connections may be closed at once, want at most 50", n)
	}
}

func TestOrderIsValidOnlyWhileRenewed(t *testing.T) {
	at := func(s int) *metav1.MicroTime {
		m := metav1.NewMicroTime(testStartTime.Add(time.Duration(s) * time.Second))
		return &m
	}
	validFor := v1alpha1.SeverOrderGood
	for _, c := range []struct {
		name     string
		renewals []*metav1.MicroTime // one second apart
		wait     time.Duration       // after the last renewal
		want     bool
	}{
		{"a new order", []*metav1.MicroTime{nil, at(0)}, 0, true},
		{"an order from before the start", []*metav1.MicroTime{at(0)}, 0, false},
		{"an order from before the start, unchanged", []*metav1.MicroTime{at(0), at(0), at(0)}, 0, false},
		{"an order from before the start, renewed", []*metav1.MicroTime{at(0), at(1)}, 0, true},
		{"a withdrawn order", []*metav1.MicroTime{nil, at(0), nil}, 0, false},
		{"an order just before it expires", []*metav1.MicroTime{nil, at(0)}, validFor - 1, true},
		{"an expired order", []*metav1.MicroTime{nil, at(0)}, validFor, false},
		{"an order renewed after the clock was set back", []*metav1.MicroTime{nil, at(9), at(3)}, validFor - 1, true},
	} {
		var l orderLease
		now := testStartTime
		for _, renewed := range c.renewals {
			l.observeRenewal(renewed, now)
			now = now.Add(time.Second)
		}
		if got := l.isValid(now.Add(-time.Second + c.wait)); got != c.want {
			t.Errorf("%s: got valid %v, want %v", c.name, got, c.want)
		}
	}
}

func TestSampleKeepsItemsWithEqualProbability(t *testing.T) {
	const size, offered, rounds = 10, 100, 2000
	times := map[int]int{}
	for range rounds {
		s := reservoirSample[int]{capacity: size}
		for i := range offered {
			s.offer(i)
		}
		if len(s.items) != size || s.offeredCount != offered {
			t.Fatalf("the sample keeps %d of %d items", len(s.items), s.offeredCount)
		}
		for _, v := range s.items {
			times[v]++
		}
	}
	// On average, each value is sampled 200 times. The standard deviation is 13.
	for i := range offered {
		if times[i] < 100 || times[i] > 300 {
			t.Errorf("item %d was kept %d times in %d rounds, want 100 to 300", i, times[i], rounds)
		}
	}
}
