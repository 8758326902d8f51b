package verdict_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestCalibrationLearnsUsualAnswerTime(t *testing.T) {
	const ms = time.Millisecond
	start := time.Now()
	var c verdict.AnswerTimeBaseline
	observe := func(second int, answer, usual time.Duration, again int) {
		t.Helper()
		var next time.Time
		c, next = c.Observe(start.Add(time.Duration(second)*time.Second), answer)
		want := time.Time{}
		if again > 0 {
			want = start.Add(time.Duration(again) * time.Second)
		}
		if c.UsualAnswerTime != usual || !next.Equal(want) {
			t.Errorf("at %d s: got the usual answer time %v and the next check %v after the start, want %v and %d s", second, c.UsualAnswerTime, next.Sub(start), usual, again)
		}
	}
	observe(0, 0, 0, 0) // there is no measurement
	observe(5, 3*ms, 0, 35)
	observe(20, 5*ms, 0, 35)
	observe(35, 4*ms, 3*ms, 0)
	observe(40, 6*ms, 3*ms, 0)    // twice as long is still similar
	observe(50, 100*ms, 3*ms, 80) // a busy moment
	observe(60, 5*ms, 3*ms, 0)    // the busy moment is over
	observe(70, 300*ms, 3*ms, 100)
	observe(80, 0, 3*ms, 0) // without a measurement, AnswerTimeSettlePeriod starts again
	observe(90, 300*ms, 3*ms, 120)
	observe(120, 310*ms, 300*ms, 0)
	observe(130, 20*ms, 300*ms, 160)
	observe(160, 20*ms, 20*ms, 0)
}

func TestShortPeaksDoNotChangeUsualAnswerTime(t *testing.T) {
	const ms = time.Millisecond
	start := time.Now()
	for _, c := range []struct {
		name    string
		answers []time.Duration // one measurement every ten seconds
		usual   time.Duration
	}{
		{"the answer times are all the same", []time.Duration{3 * ms, 3 * ms, 3 * ms, 3 * ms}, 3 * ms},
		{"the last answer is slow", []time.Duration{3 * ms, 3 * ms, 3 * ms, 400 * ms}, 0},
		{"one slow answer, then the usual ones again", []time.Duration{3 * ms, 3 * ms, 3 * ms, 400 * ms, 3 * ms, 3 * ms, 3 * ms, 4 * ms}, 3 * ms},
		{"the answer times vary all the time", []time.Duration{3 * ms, 10 * ms, 30 * ms, 100 * ms, 30 * ms, 10 * ms, 3 * ms, 10 * ms, 30 * ms}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var found verdict.AnswerTimeBaseline
			for i, answer := range c.answers {
				found, _ = found.Observe(start.Add(time.Duration(i)*10*time.Second), answer)
			}
			if found.UsualAnswerTime != c.usual {
				t.Errorf("got the usual answer time %v, want %v", found.UsualAnswerTime, c.usual)
			}
		})
	}
}

func TestCalibrationSuggestsAnswerTime(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		usual, answerTime time.Duration
		fits              bool
		suggested         time.Duration
	}{
		{3 * ms, 500 * ms, true, 20 * ms},
		{200 * ms, 500 * ms, true, 1000 * ms},
		{300 * ms, 500 * ms, false, 2000 * ms},
		{500 * time.Microsecond, 10 * ms, true, 10 * ms},
		{40 * ms, 50 * ms, false, 200 * ms},
	} {
		c := verdict.AnswerTimeBaseline{UsualAnswerTime: tt.usual}
		if got := c.FitsLimit(tt.answerTime); got != tt.fits {
			t.Errorf("answer time %v with usual answers of %v: fits is %v, want %v", tt.answerTime, tt.usual, got, tt.fits)
		}
		if got := c.SuggestedLimit(); got != tt.suggested || !c.FitsLimit(got) {
			t.Errorf("usual answers of %v: suggested %v, want %v", tt.usual, got, tt.suggested)
		}
	}
}
