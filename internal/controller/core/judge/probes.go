package judge

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// isHeartbeatServer reports whether a pod with the probe mqtt is one of Rollcall's heartbeat servers. The
// probe doesn't show that: it is the default, and any tenant can set it.
func (j *Judge) isHeartbeatServer(now time.Time, server string) bool {
	return strings.HasPrefix(server, j.cfg.Installation.Namespace+"/") || j.cfg.Evidence.Server(now, server).RecordEverSeen
}

// markProbeLimits notes in the evidence what the probe of a Presence can't show about its servers.
func (j *Judge) markProbeLimits(now time.Time, group *MemberGroup, all []verdict.ServerEvidence) {
	spec := group.Presence.Spec.Servers
	// One heartbeat server vouches for the others, because the record of a hung server may have expired
	// before this controller started.
	lacksProbe := spec.Probe.Heartbeats() && !slices.ContainsFunc(all, func(e verdict.ServerEvidence) bool { return j.isHeartbeatServer(now, e.Name) })
	// The user's own gauges may count the jobs of a queue. With a health check and no restart, the pod more
	// likely serves requests, and would only be out of service for nothing.
	hasOwnGauges := spec.Probe.Progress != nil && len(spec.Probe.Progress.Waiting) > 0
	from := group.Presence.Status.FromService
	usesReadinessProbe := spec.Service != "" && from != nil && reflect.DeepEqual(spec.Probe, from.Probe)
	for i := range all {
		all[i].IsKernelOnly, all[i].ProbeInterval, all[i].UsesReadinessProbe = spec.Probe.Kernel != nil, probeInterval(spec), usesReadinessProbe
		all[i].MayWorkWithoutClients = hasOwnGauges && (spec.Probe.OnlyProgress() || spec.Failover.Restart != nil)
		all[i].HasProgressProbe = spec.Probe.Progress != nil
		all[i].IsDatabase = spec.Probe.TCP != nil && spec.Probe.TCP.Preset != ""
		all[i].ProbesOtherPort = spec.ProbePort() != spec.Port || spec.Probe.OnlyProgress()
		all[i].LacksProbe = lacksProbe && !all[i].Starting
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

// BlockedServers returns the running servers that the network keeps the agents from probing, sorted by name.
func (g *MemberGroup) BlockedServers() []string {
	return slices.DeleteFunc(slices.Clone(g.Members), func(name string) bool {
		return !g.Judgement.Verdicts[name].IsProbeBlocked(g.ControllerState.Now)
	})
}

// AreMetricsRefused reports whether a server refuses an agent's connection to the port of its metrics.
func (g *MemberGroup) AreMetricsRefused() bool {
	return slices.ContainsFunc(g.Members, func(name string) bool {
		e := g.Evidence[name]
		return !e.Starting && slices.ContainsFunc(e.Observations, func(o verdict.Observation) bool { return o.ObserverOnline && o.AreMetricsRefused() })
	})
}
