package sampler

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/cgroup"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// leastWindow is the shortest time over which the sampler judges cgroups. Pauses of a second are
// normal.
const leastWindow = time.Second

// cgroups reads the cgroups of one pod.
type cgroups interface {
	ReadPressure(now time.Time, over time.Duration) (cgroup.Pressure, error)
	CPULoadPercent() int
	Close()
}

// strained has the cgroups of a server and their last state.
type strained struct {
	pod    cgroups   // nil if they aren't open
	openAt time.Time // when to try to open them again
	failed bool      // the last attempt failed, and this was logged
	now    cgroup.Pressure
	load   int // for wire.Observation.Load
}

// strain reads the cgroups. It returns when to do so again, or never if they can't be read now.
func (w *watch) strain(now time.Time) time.Duration {
	s := &w.strained
	if w.open == nil {
		return never
	}
	if s.pod == nil && !now.Before(s.openAt) {
		s.openAt = now.Add(enterAgain)
		pod, err := w.open(w.target)
		if err == nil {
			s.pod, s.failed = pod, false
		} else if !s.failed {
			s.failed = true
			w.log.Info("Can't read the cgroups of a server", "server", w.target.Server, "error", err)
		}
	}
	if s.pod == nil {
		return never
	}
	var err error
	if s.now, err = s.pod.ReadPressure(now, max(w.target.Window, leastWindow)+leastWindow); err != nil {
		w.log.Debug("The cgroups of a server are gone", "server", w.target.Server, "error", err)
		s.leave()
		return never
	}
	s.load = wire.LoadToReport(s.load, s.pod.CPULoadPercent())
	if s.now.NeedsRecheck {
		return uneasy
	}
	return calm
}

// leave closes the cgroups.
func (s *strained) leave() {
	if s.pod != nil {
		s.pod.Close()
	}
	s.pod, s.now, s.load = nil, cgroup.Pressure{}, 0
}
