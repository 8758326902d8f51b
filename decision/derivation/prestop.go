package derivation

import (
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/prestop"
)

// preStopEligibility says whether the next pod of a Service is eligible for the preStop hook. That pod is most likely
// like those of the newest revision. Without pods, the result is empty.
func (ns *namespace) preStopEligibility(specs []*podSpec) v1alpha1.PreStopEligibility {
	if len(specs) == 0 {
		return ""
	}
	newest := slices.MaxFunc(specs, func(a, b *podSpec) int { return a.createdAt.Compare(b.createdAt) }).preStop
	workload := prestop.WorkloadOf(ns.workloads[newest.Workload])
	if workload.EndsAllAtOnce {
		return v1alpha1.PreStopAllAtOnce // status.protection needs this reason, even if the pod has another
	}
	return prestop.Eligibility(newest, workload)
}
