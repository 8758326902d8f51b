package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// round is what the judges of pods and of nodes share during one judgement.
type round struct {
	controller ControllerState
	// recheckAt is when to judge again because time alone can change a verdict, for example when a report becomes old
	// enough to be used. Zero: there is no such time.
	recheckAt time.Time
}

// isDueElseRecheck reports whether the time at has come. If it hasn't, it asks for another judgement at that time.
func (r *round) isDueElseRecheck(at time.Time) bool {
	if r.controller.Now.Before(at) {
		r.recheckAt = timing.Earliest(r.recheckAt, at)
		return false
	}
	return true
}
