package assess

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// Outlook returns what would happen in the mode Automatic if a pod hung. It is empty unless the members
// are a Service's pods, and the mode isn't Off.
func (g *MemberGroup) Outlook(now time.Time) plan.Outlook {
	if !g.hasServicePods() || g.planPolicy.Mode == plan.ModeOff {
		return plan.Outlook{}
	}
	return plan.Forecast(now, g.planPolicy, g.PlanPodStates)
}

func restartTimes(all []v1alpha1.Restart) (times []time.Time) {
	for _, r := range all {
		times = append(times, r.EvictedAt.Time)
	}
	return times
}

// whyNotReplaced explains why an eviction wouldn't lead to a new pod. It returns "" if it would. It assumes that an
// owner of an unknown kind is an operator, which replaces its pods.
func whyNotReplaced(p cluster.Pod) string {
	switch p.Owner.Kind {
	case "", "Pod":
		return "no workload would replace it"
	case "Node":
		return "it is a static pod, which an eviction doesn't stop"
	case "Job", "Workflow", "TaskRun": // the last two belong to Argo Workflows and Tekton
		return "an eviction could make its " + p.Owner.Kind + " fail"
	}
	return ""
}

// lastEndpoints returns the pods with a Service that has no other pod in service.
func (a *podAssessor) lastEndpoints() map[string]bool {
	d, last := &a.group.Diversion, map[string]bool{}
	for service, pods := range d.MembersByService() {
		// In the mode EndpointSlice, a pod leaves each Service separately, so only the Services for servers.port
		// matter. A readiness gate removes the pod from all its Services at once, so each of them needs another
		// pod.
		if d.DivertMode == v1alpha1.DivertEndpointSlice && !slices.Contains(d.DivertableServices, service) {
			continue
		}
		inService := func(name string) bool {
			p := a.group.findPod(name)
			return p != nil && p.Ready && !a.result.Directives[name].Drain
		}
		switch i := slices.IndexFunc(pods, inService); {
		case i < 0:
			for _, name := range pods {
				last[name] = true
			}
		case !slices.ContainsFunc(pods[i+1:], inService):
			last[pods[i]] = true
		}
	}
	return last
}
