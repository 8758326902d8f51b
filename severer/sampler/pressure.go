package sampler

import (
	"time"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
)

// minPressureWindow is the shortest window over which the sampler measures resource pressure. It is normal
// for a process to stall for a second.
const minPressureWindow = time.Second

// cgroupReader reads the cgroups of one pod.
type cgroupReader interface {
	ReadPressure(now time.Time, window time.Duration) (cgroup.Pressure, error)
	CPULoadPercent() int
	Close()
}

// cgroupState has the open cgroups of a pod and their last reading.
type cgroupState struct {
	reader             cgroupReader // nil if the cgroups aren't open
	nextOpenAttemptAt  time.Time
	hasLoggedOpenError bool
	pressure           cgroup.Pressure
	percentOfLimit     int
}

// readCgroups reads the pod's cgroups, and returns the wait until the next reading. It returns waitForever
// if they can't be read now.
func (w *podWatcher) readCgroups(now time.Time) time.Duration {
	s := &w.cgroups
	if w.openCgroups == nil {
		return waitForever
	}
	if s.reader == nil && !now.Before(s.nextOpenAttemptAt) {
		s.nextOpenAttemptAt = now.Add(namespaceReopenDelay)
		pod, err := w.openCgroups(w.target)
		if err == nil {
			s.reader, s.hasLoggedOpenError = pod, false
		} else if !s.hasLoggedOpenError {
			s.hasLoggedOpenError = true
			w.log.Info("Can't read the cgroups of a server", "server", w.target.PodKey, "error", err)
		}
	}
	if s.reader == nil {
		return waitForever
	}
	var err error
	if s.pressure, err = s.reader.ReadPressure(now, max(w.target.Window, minPressureWindow)+minPressureWindow); err != nil {
		w.log.Debug("The cgroups of a server are gone", "server", w.target.PodKey, "error", err)
		s.closeReader()
		return waitForever
	}
	s.percentOfLimit = s.reader.CPULoadPercent()
	if s.pressure.NeedsRecheck {
		return backlogFullScanInterval
	}
	return quickScanInterval
}

func (s *cgroupState) closeReader() {
	if s.reader != nil {
		s.reader.Close()
	}
	s.reader, s.pressure, s.percentOfLimit = nil, cgroup.Pressure{}, 0
}
