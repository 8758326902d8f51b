package protection

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// whyNoHook continues "Rollcall adds none, because ".
var whyNoHook = map[v1alpha1.PreStopEligibility]string{
	v1alpha1.PreStopOptedOut:        "the pods opt out",
	v1alpha1.PreStopPartialHook:     "another container has its own",
	v1alpha1.PreStopOwnStopSignal:   "a container has a stopSignal",
	v1alpha1.PreStopOwnGracePeriod:  "the pods or their probes set a grace period",
	v1alpha1.PreStopOwnVolume:       "a pod may be a primary",
	v1alpha1.PreStopStatefulSet:     "the pods belong to a StatefulSet",
	v1alpha1.PreStopRefused:         "the cluster has refused a pod of this revision, or its hook",
	v1alpha1.PreStopUnknownWorkload: "the pods belong to no Deployment",
}

// inRollout returns what clients get while the pods are replaced.
func (f *Facts) inRollout() outcome {
	const mayFail = "requests can fail, because "
	switch {
	case f.Replacement == AllAtOnce:
		o := outcome{"outage (strategy)", "the Service is down, because Recreate or maxUnavailable lets all pods end first", useRollingUpdate}
		if f.secondPod() == (step{}) {
			o.step = step{} // a rolling update would start a second pod too
		}
		return o
	case f.Replacement == OneByOne && f.isAlone():
		return outcome{"outage (one pod)", "a Service can be down until its only pod is replaced", f.secondPod()}
	case f.PreStop == PreStopMissing && f.AddedDelay == 0, f.Eligibility == v1alpha1.PreStopPartialHook:
		o := outcome{"may fail (preStop)", mayFail + "containers without a preStop hook stop serving at once", addPreStop}
		if reason := whyNoHook[f.Eligibility]; reason != "" {
			o.clause += ". Rollcall adds none, because " + reason
		}
		if f.Eligibility == v1alpha1.PreStopOwnVolume {
			o.step = step{} // the peers of a primary may wait for its SIGTERM
		}
		return o
	case f.PreStop == PreStopTooShort:
		return outcome{"may fail (preStop)", mayFail + "a pod has stopped serving before its clients had moved", lengthenPreStop}
	case !f.HasReadinessProbe:
		return outcome{"may fail (probe)", mayFail + "pods without a readiness probe get clients before they listen", addReadinessProbe}
	case f.HasLoadBalancer && f.AddedDelay > 0:
		return outcome{"may fail (cloud)", mayFail + "a cloud's load balancer uses an ending pod for longer than Rollcall's preStop hook", outlastLoadBalancer}
	case f.hasPodsFromBeforeLabel():
		return outcome{"may fail once more", "requests can fail once more, because only new pods get Rollcall's preStop hook", rollOutOnce}
	}
	return f.duringPreStop()
}

// duringPreStop returns what becomes of the open connections of a pod that has left its Services, and still serves.
func (f *Facts) duringPreStop() outcome {
	stay := func(l limit) outcome {
		return outcome{tagged("clients stay", l.tag), "open connections stay until their pod ends, because " + l.because, l.step}
	}
	follow, l := f.Settings.FollowEndpoints, f.connectionLimit()
	if f.HasSessions && f.Protocol != pods.Mesh {
		l = limit{because: "they are WebSockets or other sessions, which their server should close"}
	}
	switch {
	case f.IsPaused:
		return paused
	case f.HasAffinity:
		return stay(limit{because: "a Service has session affinity"})
	case f.KeepsEndingPods:
		return stay(limit{because: "their only Service keeps pods that terminate", step: addOrdinaryService})
	case !f.Settings.Failover.Sever.Severs():
		return stay(limit{because: "sever.mode is Off", step: turnOnSever})
	case f.SevererProblem.Exists():
		return stay(limit{because: "no severer can move them", step: fixOf(f.SevererProblem, rankSeverer)})
	case follow != nil && follow.CloseAfter != nil && l.because != "":
		after := formatDuration(follow.CloseAfter.Duration)
		return outcome{tagged("reset at "+after, l.tag), "open connections get a reset after " + after + " if their pod still runs, because " + l.because, l.step}
	case l.because != "":
		return stay(l)
	case f.LacksLocalPeer:
		return stay(limit{because: "a traffic policy Local needs another pod on the same node", step: useClusterPolicy})
	case follow == nil:
		return stay(limit{because: "followEndpoints isn't set", step: turnOnFollow})
	case f.areOriginsUnknown():
		return outcome{"may stay (origin)", "clients stay until their pod ends if their Service is unknown", allowAnyPod}
	case f.HasOldConnections:
		return stay(limit{tag: "old", because: "many are older than the label or the severer", step: rollOutOnce})
	}
	o := outcome{brief: "HTTP clients move", clause: "clients of plain HTTP and gRPC move near the end of the pods' preStop hook"}
	if f.AddedDelay > 0 {
		o.clause = "clients of plain HTTP and gRPC move during Rollcall's preStop hook of " + formatDuration(f.AddedDelay)
	}
	if f.Replacement == UnknownReplacement {
		o.clause += ", if the rollout keeps another pod ready"
		if f.isAlone() {
			o.brief = "depends on strategy" // a single pod often has Recreate
		}
	}
	if f.AddedDelay == 0 {
		o.clause += ". They usually stay if the hook does more than sleep and then stop the server"
	}
	if f.HasLoadBalancer {
		o.clause += ". Requests can fail unless the hook outlasts the load balancer's delay"
	}
	if f.hasPinnedCallers() {
		o.clause += ". Callers that pick a pod stay"
	}
	return o
}
