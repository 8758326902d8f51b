package policy

import "time"

const (
	// After a trial has failed, the next one waits for firstTrialDelay. The delay doubles up to maxTrialDelay.
	firstTrialDelay, maxTrialDelay = time.Minute, 16 * time.Minute
	// minExtraWaiting is a margin for chance. The peers are worse if 1.5 times as many clients wait as before the
	// diversion, plus minExtraWaiting.
	minExtraWaiting = 4
)

// Trial watches what happens to the peers of a pod that is out of service. If they become worse, the trial is undone:
// the pod returns to service. Trial counts all peers together, so it needn't know to which of them a Service routes.
//
// Only a pod that still answers returns. Slow peers are better for clients than a pod that hangs.
type Trial struct {
	// WaitingBefore is the number of waiting clients on all pods before the failed pod was taken out of service.
	WaitingBefore int
	// UndoneUntil is when the next trial may begin. That is Delay after the last trial was undone.
	UndoneUntil time.Time
	Delay       time.Duration
}

// TrialEvidence describes the pods of a Presence for Trial.Next.
type TrialEvidence struct {
	// HasDiverted is true if a failed pod is out of service. CanUndo is true if such a pod still answers.
	HasDiverted, CanUndo bool
	// Waiting is the number of waiting clients on the pods that are in service. HasRoom is true if one of these pods
	// works, and has no backlog.
	Waiting int
	HasRoom bool
}

// Next returns the state of the trial after new evidence.
func (t Trial) Next(now time.Time, e TrialEvidence) Trial {
	isWorse := !e.HasRoom || e.Waiting >= t.WaitingBefore+t.WaitingBefore/2+minExtraWaiting
	switch {
	case !e.HasDiverted:
		t.WaitingBefore = e.Waiting
	case e.CanUndo && isWorse && !t.IsUndone(now):
		pause := Backoff{t.UndoneUntil, t.Delay}.next(now)
		t.UndoneUntil, t.Delay = pause.Until, pause.Length
	}
	return t
}

func nextTrialDelay(last time.Duration) time.Duration {
	return min(max(2*last, firstTrialDelay), maxTrialDelay)
}

// IsUndone reports whether failed pods that still answer must be in service.
func (t Trial) IsUndone(now time.Time) bool { return now.Before(t.UndoneUntil) }
