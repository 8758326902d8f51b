package load

import "time"

// This file has the rate limits of a heartbeat server. It takes the time as an argument, so the simulator
// runs the same code.

// Bucket is a token bucket that starts full. It isn't safe for concurrent use. Unlike x/time/rate, it can take a
// token back at any later time, which Connects.Refund needs.
type Bucket struct {
	rate, burst, tokens float64
	refilledAt          time.Time
}

// NewBucket returns a bucket that gains rate tokens per second, and holds at most burst tokens.
func NewBucket(rate float64, burst int) Bucket { return Bucket{rate: rate, burst: float64(burst)} }

// Take removes a token, and reports whether there was one.
func (b *Bucket) Take(now time.Time) bool {
	if b.refilledAt.IsZero() {
		b.tokens = b.burst
	} else if d := now.Sub(b.refilledAt); d > 0 {
		b.tokens = min(b.burst, b.tokens+d.Seconds()*b.rate)
	}
	b.refilledAt = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
