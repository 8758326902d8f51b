package verdict

import "time"

const (
	// AnswerTimeSettlePeriod is how long the measured answer time must stay similar before it becomes the
	// UsualAnswerTime.
	AnswerTimeSettlePeriod = 30 * time.Second
	// Two answer times are similar if their ratio is at most maxSimilarAnswerTimeRatio, or if neither is
	// longer than negligibleAnswerTime.
	maxSimilarAnswerTimeRatio = 2
	negligibleAnswerTime      = time.Millisecond
	// answerTimeHeadroomFactor is the factor between the usual answer time and the suggested limit. It leaves room
	// for busy moments.
	answerTimeHeadroomFactor = 4
)

// AnswerTimeBaseline measures how long the healthy pods of a Presence usually take to answer.
type AnswerTimeBaseline struct {
	// UsualAnswerTime is zero until the first AnswerTimeSettlePeriod has passed.
	UsualAnswerTime time.Duration
	// pendingAnswerTime is an answer time that differs from UsualAnswerTime and has been measured since
	// pendingSince. It replaces UsualAnswerTime if it lasts for AnswerTimeSettlePeriod.
	pendingAnswerTime time.Duration
	pendingSince      time.Time
}

// Observe returns the baseline updated with one measurement. answer is the answer time of the slowest healthy
// pod, or zero if no pod is healthy. next is when Observe must be called again even if nothing changes,
// or zero if no call is needed.
func (c AnswerTimeBaseline) Observe(now time.Time, answer time.Duration) (_ AnswerTimeBaseline, next time.Time) {
	switch {
	case answer <= 0, c.UsualAnswerTime > 0 && isSimilarAnswerTime(answer, c.UsualAnswerTime):
		return AnswerTimeBaseline{UsualAnswerTime: c.UsualAnswerTime}, time.Time{}
	case c.pendingSince.IsZero(), !isSimilarAnswerTime(answer, c.pendingAnswerTime):
		c.pendingSince, c.pendingAnswerTime = now, answer
	case now.Sub(c.pendingSince) >= AnswerTimeSettlePeriod:
		return AnswerTimeBaseline{UsualAnswerTime: c.pendingAnswerTime}, time.Time{}
	}
	return c, c.pendingSince.Add(AnswerTimeSettlePeriod)
}

func isSimilarAnswerTime(answer, usual time.Duration) bool {
	return answer <= max(maxSimilarAnswerTimeRatio*usual, negligibleAnswerTime) && (answer >= usual/maxSimilarAnswerTimeRatio || usual <= negligibleAnswerTime)
}

// FitsLimit reports whether the usual answer time is at most half of the configured limit, answerTime.
// Pods that are slower than that don't receive moved clients.
func (c AnswerTimeBaseline) FitsLimit(answerTime time.Duration) bool {
	return 2*c.UsualAnswerTime <= answerTime
}

// SuggestedLimit returns a good value for the setting answerTime. It is rounded up to 10, 20, 50, 100, 200,
// 500 ms and so on.
func (c AnswerTimeBaseline) SuggestedLimit() time.Duration {
	want := answerTimeHeadroomFactor * c.UsualAnswerTime
	for unit := 10 * time.Millisecond; ; unit *= 10 {
		for _, n := range []time.Duration{1, 2, 5} {
			if n*unit >= want {
				return n * unit
			}
		}
	}
}
