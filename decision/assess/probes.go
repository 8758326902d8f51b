package assess

import (
	"reflect"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// recordProbeSettings records in each pod's evidence which kind of probe the Presence uses. Package verdict needs this
// to know what the probe can and can't show.
func (a *podAssessor) recordProbeSettings(all []verdict.PodEvidence) {
	spec := a.spec
	// Gauges that the user has named in probe.progress.waiting may count the jobs of a queue. The pod may then have
	// work to do without any client connection. MayWorkWithoutClients assumes so only if the Presence has no health
	// check, or enables restarts. Otherwise the pod more likely serves requests, and taking it out of service would
	// help no client.
	hasOwnGauges := spec.Probe.Progress != nil && len(spec.Probe.Progress.Waiting) > 0
	from := a.group.Presence.Status.FromService
	usesReadinessProbe := spec.Service != "" && from != nil && reflect.DeepEqual(spec.Probe, from.Probe)
	for i := range all {
		all[i].IsKernelOnly = spec.Probe.Kernel != nil
		all[i].ProbeInterval = probeInterval(spec)
		all[i].UsesReadinessProbe = usesReadinessProbe
		all[i].MayWorkWithoutClients = hasOwnGauges && (spec.Probe.OnlyProgress() || spec.Failover.Restart != nil)
		all[i].HasProgressProbe = spec.Probe.Progress != nil
		all[i].IsDatabase = spec.Probe.TCP != nil && spec.Probe.TCP.Preset != ""
		all[i].ProbesOtherPort = spec.ProbePort() != spec.Port || spec.Probe.OnlyProgress()
	}
}

// probeInterval returns probe.interval, or zero if agents always probe quickly.
func probeInterval(spec *v1alpha1.ServersSpec) time.Duration {
	if spec.Probe.Interval == nil {
		return 0
	}
	return spec.Probe.Interval.Duration
}

// LacksProbe reports whether the Presence has the probe for heartbeat servers, but selects other pods.
func (g *MemberGroup) LacksProbe() bool {
	return slices.ContainsFunc(g.Members, func(name string) bool { return g.Evidence[name].LacksProbe })
}

// BlockedPods returns the running pods that the agents can't probe because the network blocks them, sorted by
// name.
func (g *MemberGroup) BlockedPods() []string {
	return slices.DeleteFunc(slices.Clone(g.Members), func(name string) bool {
		return !g.Judgement.Verdicts[name].IsProbeBlocked(g.ControllerState.Now)
	})
}

// AreMetricsRefused reports whether a pod refuses an agent's connection to the port of its metrics.
func (g *MemberGroup) AreMetricsRefused() bool {
	return slices.ContainsFunc(g.Members, func(name string) bool {
		e := g.Evidence[name]
		return !e.Starting && slices.ContainsFunc(e.Observations, func(o verdict.Observation) bool { return o.ObserverOnline && o.AreMetricsRefused() })
	})
}
