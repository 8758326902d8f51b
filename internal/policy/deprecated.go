package policy

import "time"

// Patience is always zero, because Rollcall learns no deadline. The type exists for outside programs, which can
// reach it through explain.Explanation.
type Patience struct {
	Length                 time.Duration
	LearnedAt, RecoveredAt time.Time
}

// Recovery is the argument of Learn.
type Recovery struct {
	Stall                            time.Duration
	MayHaveRestarted, IsCausedByNode bool
}

// Learn returns p.
func (p Patience) Learn(time.Time, Recovery) Patience { return p }

// Merge returns p.
func (p Patience) Merge(time.Time, Patience) Patience { return p }

// CloseAfter returns DefaultDeadline.
func (Patience) CloseAfter(bool) time.Duration { return DefaultDeadline }

// OnSilentNode returns NodeDeadline.
func (Patience) OnSilentNode(isAutomatic, isNodeFrozen bool) time.Duration {
	return NodeDeadline(isAutomatic, isNodeFrozen)
}
