package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// addOtherPorts records the ports besides the main one that a Service routes to on a pod. It ignores a headless
// Service that keeps routing to a failed pod, because such a Service connects peers with each other, and serves no
// clients.
func (d *Diversion) addOtherPorts(s *corev1.Service, pod *corev1.Pod, mainPort intstr.IntOrString, canDivert bool) {
	if !canDivert && s.Spec.ClusterIP == corev1.ClusterIPNone {
		return
	}
	main, _ := pods.PortOf(pod, mainPort)
	for _, port := range pods.ServiceTargetPorts(s, pod) {
		if port == main {
			continue
		}
		d.OtherPorts = insertSorted(d.OtherPorts, int32(port))
		if !canDivert {
			d.UndivertableOtherServices = insertSorted(d.UndivertableOtherServices, s.Name)
		}
	}
	d.OtherPorts = d.OtherPorts[:min(len(d.OtherPorts), v1alpha1.MaxOtherPorts)]
}

// insertSorted adds a value to a sorted list, unless the list has it.
func insertSorted[T int32 | string](list []T, v T) []T {
	if i, found := slices.BinarySearch(list, v); !found {
		return slices.Insert(list, i, v)
	}
	return list
}

// otherPortsProblem explains that Services for other ports keep routing to a pod that is out of service.
func (d Diversion) otherPortsProblem() problem.Problem {
	fix := "Remove publishNotReadyAddresses and internalTrafficPolicy Local from " + pluralize(d.UndivertableOtherServices, "it.", "them.")
	if d.UsesAcceptingLabel() {
		fix = d.adoptCommandHint(d.UndivertableOtherServices)
	}
	return problem.Newf(v1alpha1.ReasonOtherPortNotDiverted, "Moving clients of %s. But %s routing to another port of a failed pod, so the clients of that port wait.",
		d.describeServices(d.DivertableServices, "", ""), d.describeServices(d.UndivertableOtherServices, "keeps", "keep")).WithFix(fix)
}
