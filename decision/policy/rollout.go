package policy

import "time"

// replacementTime is how long after the end of a pod a new one still counts as its replacement.
const replacementTime = 30 * time.Second

// Rollout remembers how long the clients of a Service waited before its pods were replaced. The zero value means that
// no pod has ended since the Service last grew.
//
// The newest pod often gets no kept-alive clients. Beside it, pods with long requests look like pods with a queue. After
// a scale-up, only moving clients can tell the two apart. After a rollout, the earlier wait does.
type Rollout struct {
	WaitBefore time.Duration
	// IsRunning is true while a pod terminates. Otherwise, EndedAt is when the last one was gone.
	IsRunning bool
	EndedAt   time.Time
	// PodsAtStart is the number of pods when the first one began to terminate, and Pods the number afterwards.
	PodsAtStart int
	Pods        int
}

// FollowRollout returns the state after a change. Call it after all calls of Add, and before NextSlowness.
func (s *Service) FollowRollout(now time.Time, r Rollout) Rollout {
	isReplacing := r.IsRunning || now.Sub(r.EndedAt) < replacementTime
	switch {
	case s.hasTerminatingPod && isReplacing:
		r.IsRunning = true
	case s.hasTerminatingPod:
		r = Rollout{WaitBefore: s.longestTypicalWait, IsRunning: true, PodsAtStart: s.pods}
	case s.pods > r.PodsAtStart, !isReplacing && s.pods > r.Pods: // the Service has grown
		r = Rollout{}
	case r.IsRunning:
		r.IsRunning, r.EndedAt, r.Pods = false, now, s.pods
	case isReplacing:
		r.Pods = s.pods
	}
	s.waitBeforeRollout = r.WaitBefore
	return r
}
