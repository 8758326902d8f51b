package vitals

import (
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

// Answers is the former name of ResponseTimes.
//
// Deprecated: use ResponseTimes.
type Answers = ResponseTimes

// Band is the former name of LatencyBucket.
//
// Deprecated: use LatencyBucket.
type Band = LatencyBucket

// Of is the former name of Update.
//
// Deprecated: use Update.
func (b *LatencyBucket) Of(d time.Duration, now session.Tick) int { return b.Update(d, now) }

// Look is the former name of Sample.
//
// Deprecated: use Sample.
func (s *Scheduler) Look() { s.Sample() }
