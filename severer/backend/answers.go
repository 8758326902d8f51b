package backend

import (
	"time"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// If TLS hides the status, an answer after minProxyTimeout may be the proxy's own timeout. The value must equal a
// bucket limit of outcomes.Counts.
const minProxyTimeout = 8192 * time.Millisecond

// answers counts how the requests of a pod have ended.
type answers struct {
	// good includes the errors whose status isn't visible, as inside TLS.
	good, errors, abandoned int
	// late and veryLate count the answers of any status after minWait and minProxyTimeout.
	late, veryLate int
}

func answersOf(c *outcomes.Counts) answers {
	a := answers{good: int(c.Answered), errors: int(c.Errors + c.Shed), abandoned: int(c.Abandoned)}
	for bucket := 1; bucket < outcomes.WaitBuckets; bucket++ {
		shortest := outcomes.WaitLimit(bucket - 1)
		if shortest >= minWait {
			a.late += int(c.AnswerWaits[bucket])
		}
		if shortest >= minProxyTimeout {
			a.veryLate += int(c.AnswerWaits[bucket])
		}
	}
	return a
}

func (a answers) minus(b answers) answers {
	return answers{a.good - b.good, a.errors - b.errors, a.abandoned - b.abandoned, a.late - b.late, a.veryLate - b.veryLate}
}

// withHiddenErrors counts the proxy's timeouts as errors where their status isn't visible. closedByProxy is the number
// of connections to backends that the proxy has given up meanwhile. If neither a visible error nor a client that has left
// explains one of them, a very late answer does.
func (a answers) withHiddenErrors(closedByProxy int) answers {
	hidden := max(0, min(closedByProxy-a.errors-a.abandoned, a.veryLate, a.good))
	a.good, a.errors = a.good-hidden, a.errors+hidden
	return a
}

// lateAndGood returns how many good answers were late, at least.
func (a answers) lateAndGood() int { return a.late - a.errors }
