package services

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/simhost"
)

// cfsPeriod is the kubelet's default of cpuCFSQuotaPeriod.
const cfsPeriod = 100 * time.Millisecond

// podCgroup shows how much of its CPU limit a pod uses. The limit is enough for all workers, so it never throttles them.
type podCgroup struct {
	pod *pod
	cgroup.UsageMeter
}

func (k kernel) OpenCgroups(uid types.UID) (simhost.Cgroups, error) {
	for _, p := range k.sim.pods {
		if podUID(p) == uid {
			return &podCgroup{pod: p}, nil
		}
	}
	return nil, cgroup.ErrNotFound
}

func (g *podCgroup) ReadPressure(now time.Time, _ time.Duration) (cgroup.Pressure, error) {
	var c cgroup.Counters
	for _, w := range g.pod.workers {
		c.CPUTimeUsed += g.pod.cpuTimeOf(w)
	}
	if app := g.pod.sim.world.Application; app.Capacity == CPULimit {
		c.CPUQuota, c.CPUPeriod = time.Duration(app.Workers)*cfsPeriod, cfsPeriod
	}
	g.Add(now, c)
	return cgroup.Pressure{}, nil
}

func (g *podCgroup) CPULoadPercent() int { return g.PercentOfLimit() }
func (*podCgroup) Close()                {}

// CPUTimes shows one thread for each process. Go's runtime spreads its work over more threads than can run at once.
func (t processTable) CPUTimes() hungprocess.CPUTimes {
	app := t.pod.sim.world.Application
	times, threads := hungprocess.CPUTimes{Processors: largeNodeProcessors, ByThread: map[int]hungprocess.ThreadTimes{}}, 1
	if app.Capacity == SmallNode {
		times.Processors = app.Workers
	}
	if app.Kind == Goroutines {
		threads = 2*app.Workers + 1
	}
	for i, w := range t.pod.workers {
		for thread := range threads {
			times.ByThread[t.firstID()+i*threads+thread] = hungprocess.ThreadTimes{Running: t.pod.cpuTimeOf(w) / time.Duration(threads)}
		}
	}
	return times
}
