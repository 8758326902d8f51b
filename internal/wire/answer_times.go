package wire

import "time"

// LateLimits is the number of limits for which AnswerTimes counts the late answers.
const LateLimits = 10

// LateLimit returns one of these limits. They double from 32 ms to about 16 s.
func LateLimit(i int) time.Duration { return 32 * time.Millisecond << i }

// AnswerTimes says how long the clients of a pod have waited for their answers in the last RequestWindow. It is
// zero if there was no answer.
type AnswerTimes struct {
	// Count is the number of answers. Late[i] of them took longer than LateLimit(i).
	Count int               `json:"answerCount"`
	Late  [LateLimits]int32 `json:"lateAnswers,omitzero"`
	// Typical is the median of the clients' mean waits, in which each client counts with its number of requests. So a
	// few long polls don't change it. OthersTypical leaves out the client that has waited longest in all. It is zero
	// without other clients, and if Typical is too short to matter.
	Typical       time.Duration `json:"typicalWait,omitempty"`
	OthersTypical time.Duration `json:"othersTypicalWait,omitempty"`
	// IsEasing is true if the latest answers were much quicker than Typical, or if no client waits any more.
	IsEasing bool `json:"easing,omitempty"`
}

// Total estimates the sum of all waits.
func (a AnswerTimes) Total() time.Duration { return time.Duration(a.Count) * a.Typical }
