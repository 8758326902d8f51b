package sim

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/severer/cgroup"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// samplerEvery is the time between two looks at a cgroup. It is samplerSoon while the strain grows.
	// samplerWindow is the time over which the strain is measured. They are as in package sampler.
	samplerEvery, samplerSoon, samplerWindow = time.Second, 500 * time.Millisecond, 2 * time.Second
	// samplerDelay is how long a report takes to reach etcd.
	samplerDelay = 20 * time.Millisecond
)

// sampler looks at the cgroup of one server. While the server gets no CPU time, it counts as throttled by
// its CPU limit.
type sampler struct {
	s     *server
	meter cgroup.PressureMeter
	last  cgroup.Pressure
}

func (k *sampler) handle(int, int64) {
	w := k.s.w
	kept := k.s.kept - max(k.s.stalled-w.now, 0)
	strain := k.meter.Observe(epoch.Add(w.now), cgroup.Counters{CPUUsed: w.now - kept, CPUThrottled: kept}, samplerWindow, k.last.Kind)
	if strain.Kind != k.last.Kind {
		w.after(samplerDelay, func() { w.etcd.strained(k.s, strain) })
	}
	k.last = strain
	wait := samplerEvery
	if strain.NeedsRecheck {
		wait = samplerSoon
	}
	w.at(w.now+wait, k, 0, 0)
}

// strained writes the severer's report about a server's cgroup.
func (e *etcd) strained(s *server, is cgroup.Pressure) {
	by := wire.KernelObserver(nodeName(s.place))
	o := record.Observation{Node: nodeName(s.place), BootTime: 1, Observation: wire.Observation{
		Result: wire.ProbeOK, Incarnation: string(e.w.api.pods[s.id].UID), Pressure: wire.ResourcePressure{Kind: string(is.Kind)},
	}}
	if is.Kind != "" {
		o.Pressure.Detail = is.String()
	}
	e.w.publish(put(record.ObservationKey{Server: s.name, Observer: by}, o))
	// The severer reports through another server.
	through := e.w.servers[(s.id+1)%len(e.w.servers)].life
	key := record.SessionKey{Namespace: installation.Namespace, Presence: evidence.NodesPresence, Client: by + ":0"}
	e.w.publish(put(key, e.w.session(through, false)))
}
