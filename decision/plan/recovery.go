package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// putsBack reports whether a pod that is out of service returns whatever its state. A pause, and the modes Advise and
// Off, must end any harm that Rollcall does. So only a user's own drain outlasts them.
func (p *Policy) putsBack(s *PodState) bool {
	return s.OutOfService && !s.Drained && (p.Mode != ModeAutomatic || p.IsPaused || s.IsPaused || s.WasPutBack)
}

// hasRecovered reports whether a pod works again, and only a finished Failover of Rollcall keeps it out of service.
func (f *fleetState) hasRecovered(now time.Time, s *PodState) bool {
	// A pod stays Suspect while the network blocks its probes. It would never return if it had to be Alive.
	works := s.Verdict.State == verdict.Alive || s.Verdict.State == verdict.Suspect && s.Verdict.IsProbeBlocked(now)
	return s.OutOfService && works && !s.ExemptFromFailover && !s.Drained && !f.leavingService[s.Name]
}

// isFlapping reports whether a pod fails too often.
func isFlapping(s *PodState) bool { return !s.Verdict.FlapSuppressedUntil.IsZero() }

// isSuppressed reports whether a pod must stay out of service after it has recovered. A pod that is held for
// its callers has never left.
func isSuppressed(m FailoverMode, s *PodState) bool {
	return m == ModeAutomatic && isFlapping(s) && !s.isHeldForCallers()
}

// suppressedPods returns the recovered pods that fail too often. The first is the one to put back if it is needed.
func (f *fleetState) suppressedPods(now time.Time, m FailoverMode) (suppressed []*PodState) {
	for _, s := range f.pods {
		if isSuppressed(m, s) && f.hasRecovered(now, s) {
			suppressed = append(suppressed, s)
		}
	}
	slices.SortStableFunc(suppressed, bySuppressionEnd)
	return suppressed
}

func bySuppressionEnd(a, b *PodState) int {
	return a.Verdict.FlapSuppressedUntil.Compare(b.Verdict.FlapSuppressedUntil)
}

func describeSuppression(s *PodState) string {
	return fmt.Sprintf("%s stays out of service until %s, because it fails too often", s.Name, formatClockTime(s.Verdict.FlapSuppressedUntil))
}
