package core

import (
	"cmp"
	"iter"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

const (
	// admissionTestInterval is the time between two tests of the EndpointSlice admission policy or webhook
	// while the tests succeed. admissionRetryInterval is the time until the next test after a failed test.
	admissionTestInterval, admissionRetryInterval = time.Minute, 3 * time.Second
	// admissionFailureThreshold is how many tests must fail in a row before the status shows the problem. A
	// single call of the webhook can fail while a controller restarts.
	admissionFailureThreshold = 3
)

// admissionTester periodically checks, with a dry run, that the admission policy or webhook marks a pod's
// endpoint as not ready when Rollcall names the pod in an EndpointSlice's annotation. This reveals problems
// before an incident.
type admissionTester struct {
	nextTestAt          time.Time
	consecutiveFailures int
	lastError           string // the error with which the API server rejected the last test; empty if it accepted the request
	// testedSlice is the slice of the last failed test. A cluster may exempt some namespaces from webhooks.
	testedSlice types.NamespacedName
}

// dueTestEffects returns the effect that tests the EndpointSlice admission policy or webhook. It returns nil
// if no test is due, or if no EndpointSlice has more than one ready pod.
func (a *admissionTester) dueTestEffects(now time.Time, inventory *cluster.Inventory, endpoints *cluster.EndpointSlices) []effect.Effect {
	if now.Before(a.nextTestAt) {
		return nil
	}
	allServices := false
	for i := range inventory.Presences {
		p := &inventory.Presences[i]
		d, nodes := &p.Diversion, p.Presence.Spec.Nodes
		allServices = allServices || nodes != nil && p.RejectReason == "" && nodes.FailoverMode() == v1alpha1.ModeAutomatic
		if d.DivertMode != v1alpha1.DivertEndpointSlice || d.ModeUnavailable {
			continue
		}
		for _, service := range d.DivertableServices {
			if test := admissionTestOnFirstSlice(slices.Values(endpoints.ForService(d.Namespace, service))); test != nil {
				return test
			}
		}
	}
	if !allServices {
		return nil
	}
	test := admissionTestOnFirstSlice(endpoints.All)
	if test == nil {
		a.nextTestAt = now.Add(admissionRetryInterval) // avoid scanning all slices in every decision
	}
	return test
}

// admissionTestOnFirstSlice picks the first EndpointSlice, by name, with more than one ready pod, and returns
// an effect that tests admission on it. It returns nil if there is no such slice.
func admissionTestOnFirstSlice(all iter.Seq[*discoveryv1.EndpointSlice]) []effect.Effect {
	var first effect.TestAdmission
	for slice := range all {
		key := cluster.KeyOf(slice)
		if first.Pod != "" && cmp.Or(cmp.Compare(key.Namespace, first.Slice.Namespace), cmp.Compare(key.Name, first.Slice.Name)) > 0 {
			continue
		}
		if ready := slices.Compact(cluster.ReadyPods(slice)); len(ready) > 1 {
			first = effect.TestAdmission{Slice: key, Pod: ready[0]}
		}
	}
	if first.Pod == "" {
		return nil
	}
	return []effect.Effect{first}
}

// handleResult applies the result of an admission test. A test that didn't reach the API server isn't counted
// as a failure.
func (a *admissionTester) handleResult(now time.Time, test effect.TestAdmission, r effect.Result) {
	switch {
	case r.Confirmed:
		*a = admissionTester{nextTestAt: now.Add(admissionTestInterval)}
	case r.IsForbiddenError || !r.Failed():
		*a = admissionTester{nextTestAt: now.Add(admissionRetryInterval), consecutiveFailures: a.consecutiveFailures + 1, lastError: r.Error, testedSlice: test.Slice}
	default:
		a.nextTestAt = now.Add(admissionRetryInterval)
	}
}

// problem explains why endpoints can't be taken out of service, if the tests have shown that.
func (a *admissionTester) problem() problem.Problem {
	switch {
	case a.consecutiveFailures < admissionFailureThreshold:
		return problem.Problem{}
	case a.lastError != "":
		return problem.Newf(v1alpha1.ReasonNoAdmission, "The API server refuses the controller's change of an EndpointSlice (%s).", a.lastError).
			WithFix("Change the role or the policy that forbids it.")
	}
	return problem.Newf(v1alpha1.ReasonNoAdmission, "The API server doesn't apply Rollcall's admission policy or webhook to EndpointSlice %s.", a.testedSlice).
		WithFix("Check that the firewall lets the API server reach the controllers' pods, on the port in the Helm value endpointSlices.webhookPort. " +
			"If the control plane reaches no pods, as on EKS with an overlay network, set failover.divert to Label, and run kubectl presence adopt.")
}
