package verdict

import "time"

const (
	// CalibrationPeriod is how long the measured answer time must stay similar before it becomes the
	// UsualAnswerTime.
	CalibrationPeriod = 30 * time.Second
	// Two answer times are similar if they differ by at most similarAnswerFactor. Times up to
	// similarAnswerFloor are always similar.
	similarAnswerFactor = 2
	similarAnswerFloor  = time.Millisecond
	// answerTimeHeadroom is the factor between the usual answer time and the suggested limit. It leaves room
	// for busy moments.
	answerTimeHeadroom = 4
)

// AnswerTimeBaseline measures how long the healthy servers of a Presence usually take to answer.
type AnswerTimeBaseline struct {
	// UsualAnswerTime is zero until the first CalibrationPeriod has passed.
	UsualAnswerTime time.Duration `snapshot:"Usual"`
	// candidateAnswerTime is the answer time since candidateSince, if it isn't similar to UsualAnswerTime.
	// After CalibrationPeriod, it becomes the UsualAnswerTime.
	candidateAnswerTime time.Duration `snapshot:"candidate"`
	candidateSince      time.Time     `snapshot:"from"`
}

// Observe adds a measurement: the answer time of the slowest healthy server, or zero if there is none.
// next is when to measure again, even if nothing changes. Zero: not needed.
func (c AnswerTimeBaseline) Observe(now time.Time, answer time.Duration) (_ AnswerTimeBaseline, next time.Time) {
	switch {
	case answer <= 0, c.UsualAnswerTime > 0 && isSimilarAnswerTime(answer, c.UsualAnswerTime):
		return AnswerTimeBaseline{UsualAnswerTime: c.UsualAnswerTime}, time.Time{}
	case c.candidateSince.IsZero(), !isSimilarAnswerTime(answer, c.candidateAnswerTime):
		c.candidateSince, c.candidateAnswerTime = now, answer
	case now.Sub(c.candidateSince) >= CalibrationPeriod:
		return AnswerTimeBaseline{UsualAnswerTime: c.candidateAnswerTime}, time.Time{}
	}
	return c, c.candidateSince.Add(CalibrationPeriod)
}

func isSimilarAnswerTime(answer, usual time.Duration) bool {
	return answer <= max(similarAnswerFactor*usual, similarAnswerFloor) && (answer >= usual/similarAnswerFactor || usual <= similarAnswerFloor)
}

// FitsLimit reports whether the usual answer time is at most half of the setting answerTime. Slower servers
// can't receive clients.
func (c AnswerTimeBaseline) FitsLimit(answerTime time.Duration) bool {
	return 2*c.UsualAnswerTime <= answerTime
}

// SuggestedLimit returns a good value for the setting answerTime. It is rounded up to 10, 20, 50, 100, 200,
// 500 ms and so on.
func (c AnswerTimeBaseline) SuggestedLimit() time.Duration {
	want := answerTimeHeadroom * c.UsualAnswerTime
	for unit := 10 * time.Millisecond; ; unit *= 10 {
		for _, n := range []time.Duration{1, 2, 5} {
			if n*unit >= want {
				return n * unit
			}
		}
	}
}
