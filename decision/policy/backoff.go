package policy

import "time"

const firstBackoff, maxBackoff = time.Minute, 16 * time.Minute

// Backoff is a period that doubles each time, from firstBackoff to maxBackoff.
type Backoff struct {
	Until  time.Time
	Length time.Duration
}

// LongestBackoff returns the longest period that begins now.
func LongestBackoff(now time.Time) Backoff { return Backoff{now.Add(maxBackoff), maxBackoff} }

// Lasts reports whether the period hasn't ended.
func (b Backoff) Lasts(now time.Time) bool { return now.Before(b.Until) }

// IsForgotten reports whether the next period would be the shortest again.
func (b Backoff) IsForgotten(now time.Time) bool { return now.Sub(b.Until) > maxBackoff }

// Next returns the period that begins now.
func (b Backoff) Next(now time.Time) Backoff {
	if b.IsForgotten(now) {
		b.Length = 0
	}
	length := nextBackoff(b.Length)
	return Backoff{now.Add(length), length}
}

func nextBackoff(last time.Duration) time.Duration { return min(max(2*last, firstBackoff), maxBackoff) }
