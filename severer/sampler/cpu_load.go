package sampler

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
)

// threadReadInterval is the time between two readings of a pod's threads. The load covers two such intervals.
const threadReadInterval = 5 * time.Second

// cpuLoad measures wire.Observation.Load. The zero value is ready to use.
type cpuLoad struct {
	// readings has the last three, the oldest first.
	readings []threadReading
	// ofThreads is the load that they show.
	ofThreads float64
	reported  int
}

type threadReading struct {
	hungprocess.CPUTimes
	at time.Time
}

// measureCPULoad combines the use of the CPU limit with that of the threads.
//
// Threads may also spin, or work in the background. So they count only as far as the open requests can explain their
// time. That also spares most pods the readings, which are expensive. Sessions cause work without any open request.
func (w *podWatcher) measureCPULoad(now time.Time) {
	l, open := &w.cpuLoad, w.requests.meanOpen
	if w.sample.hasSessions {
		open = 1
	}
	switch {
	case w.stuckFinder.processes == nil || 100*open < wire.MinReportedLoad/2:
		l.readings, l.ofThreads = nil, 0
	case len(l.readings) == 0 || now.Sub(l.readings[len(l.readings)-1].at) >= threadReadInterval:
		l.add(threadReading{w.stuckFinder.processes.CPUTimes(), now})
	}
	l.reported = wire.LoadToReport(l.reported, max(w.cgroups.percentOfLimit, int(100*min(l.ofThreads, open))))
}

func (l *cpuLoad) add(r threadReading) {
	l.readings = append(l.readings[max(0, len(l.readings)-2):], r)
	if first := l.readings[0]; len(l.readings) > 1 {
		l.ofThreads = r.LoadSince(first.CPUTimes, r.at.Sub(first.at))
	}
}
