package verdict

import "time"

const (
	// CalibrateFor is how long the answer time must stay similar to become the usual one.
	CalibrateFor = 30 * time.Second
	// usualApart is the factor up to which two answer times are similar. Times up to usualFloor are
	// always similar.
	usualApart = 2
	usualFloor = time.Millisecond
	// usualRoom is the factor between the usual answer time and the suggested limit. It leaves room
	// for busy moments.
	usualRoom = 4
)

// Calibration measures how long the healthy servers of a Presence usually take to answer.
type Calibration struct {
	// Usual is the usual answer time. Zero: not known yet.
	Usual time.Duration `snapshot:"Usual"`
	// candidate is the answer time that servers have had since the time from, if it isn't similar to
	// Usual. After CalibrateFor, candidate becomes Usual.
	candidate time.Duration `snapshot:"candidate"`
	from      time.Time     `snapshot:"from"`
}

// Hear adds a measurement: the answer time of the slowest healthy server, or zero if there is none.
// next is when to measure again, even if nothing changes. Zero: not needed.
func (c Calibration) Hear(now time.Time, answer time.Duration) (_ Calibration, next time.Time) {
	switch {
	case answer <= 0, c.Usual > 0 && alike(answer, c.Usual):
		return Calibration{Usual: c.Usual}, time.Time{}
	case c.from.IsZero(), !alike(answer, c.candidate):
		c.from, c.candidate = now, answer
	case now.Sub(c.from) >= CalibrateFor:
		return Calibration{Usual: c.candidate}, time.Time{}
	}
	return c, c.from.Add(CalibrateFor)
}

// alike returns true if an answer time is similar to the usual one.
func alike(answer, usual time.Duration) bool {
	return answer <= max(usualApart*usual, usualFloor) && (answer >= usual/usualApart || usual <= usualFloor)
}

// Fits returns true if the usual answer time is at most half of the setting answerTime. Servers that
// take longer than that are too slow to receive clients.
func (c Calibration) Fits(answerTime time.Duration) bool { return 2*c.Usual <= answerTime }

// Suggest returns a good value for the setting answerTime. It is rounded up to 10, 20, 50, 100, 200,
// 500 ms and so on.
func (c Calibration) Suggest() time.Duration {
	want := usualRoom * c.Usual
	for unit := 10 * time.Millisecond; ; unit *= 10 {
		for _, n := range []time.Duration{1, 2, 5} {
			if n*unit >= want {
				return n * unit
			}
		}
	}
}
