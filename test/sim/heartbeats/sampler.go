package heartbeats

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cgroup"
)

const (
	// samplerInterval is the time between two reads of a cgroup. It is samplerRecheckInterval while the
	// pressure grows. samplerWindow is the time over which the pressure is measured. The values are as in
	// package sampler.
	samplerInterval, samplerRecheckInterval, samplerWindow = time.Second, 500 * time.Millisecond, 2 * time.Second
	// samplerReportLatency is how long a report takes to reach etcd.
	samplerReportLatency = 20 * time.Millisecond
)

// cgroupSampler simulates the sampling of one server's cgroup. Any time in which the server gets no CPU
// counts as throttling by its CPU limit.
type cgroupSampler struct {
	server       *simServer
	meter        cgroup.PressureMeter
	lastPressure cgroup.Pressure
}

func (k *cgroupSampler) handle(int, int64) {
	cl := k.server.cluster
	throttled := k.server.totalStallTime - max(k.server.stalledUntil-cl.now, 0)
	pressure := k.meter.Observe(epoch.Add(cl.now),
		cgroup.Counters{CPUTimeUsed: cl.now - throttled, CPUThrottled: throttled}, samplerWindow, k.lastPressure.Kind)
	if pressure.Kind != k.lastPressure.Kind {
		cl.scheduleAfter(samplerReportLatency, func() { cl.etcd.putPressureReport(k.server, pressure) })
	}
	k.lastPressure = pressure
	wait := samplerInterval
	if pressure.NeedsRecheck {
		wait = samplerRecheckInterval
	}
	cl.scheduleAt(cl.now+wait, k, 0, 0)
}

// putPressureReport publishes the resource pressure of a server's cgroup, as the severer on the server's node
// would report it.
func (e *simEtcd) putPressureReport(s *simServer, pressure cgroup.Pressure) {
	by := wire.KernelObserverName(nodeName(s.networkLocation))
	o := record.Observation{Node: nodeName(s.networkLocation), ObserverBootTime: 1,
		Result: wire.ProbeOK, Incarnation: string(e.cluster.api.serverPods[s.id].UID), Pressure: wire.ResourcePressure{Kind: string(pressure.Kind)}}
	if pressure.Kind != "" {
		o.Pressure.Detail = pressure.String()
	}
	e.cluster.publishToControllers(putUpdate(record.ObservationKey{Pod: s.name, Observer: by}, o))
	// Give the reporting severer a session on a heartbeat server other than the one that it reports on.
	through := e.cluster.servers[(s.id+1)%len(e.cluster.servers)].instanceID
	key := record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresenceName, Client: by + ":0"}
	e.cluster.publishToControllers(putUpdate(key, e.cluster.agentSessionRecord(through, false)))
}
