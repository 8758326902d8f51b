package core

import (
	"cmp"
	"iter"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

const (
	// testAdmissionEvery is how long a successful test of admission is valid. retestAdmission is the time
	// until the next test after a failed one.
	testAdmissionEvery, retestAdmission = time.Minute, 3 * time.Second
	// admissionFailures is how many tests must fail in a row before the status says so. A single call of
	// the webhook can fail while a controller restarts.
	admissionFailures = 3
)

// admissionTest finds out before an incident whether an annotation takes endpoints out of service.
type admissionTest struct {
	due      time.Time `snapshot:"due"`
	failures int       `snapshot:"failures"`
	err      string    `snapshot:"err"` // the API server's last refusal; empty if it accepted the annotation
}

// run returns the effect that tests admission, if a test is due and a slice has an endpoint to spare.
func (a *admissionTest) run(now time.Time, roster *cluster.Inventory, endpoints *cluster.EndpointSlices) []effect.Effect {
	if now.Before(a.due) {
		return nil
	}
	allServices := false
	for i := range roster.Presences {
		p := &roster.Presences[i]
		d, nodes := &p.Diversion, p.Presence.Spec.Nodes
		allServices = allServices || nodes != nil && p.RejectReason == "" && nodes.FailoverMode() == v1alpha1.ModeAutomatic
		if d.Mode != v1alpha1.DivertEndpointSlice || d.ModeUnavailable {
			continue
		}
		for _, service := range d.DivertableServices {
			if test := testOn(slices.Values(endpoints.ForService(d.Namespace, service))); test != nil {
				return test
			}
		}
	}
	if !allServices {
		return nil
	}
	test := testOn(endpoints.All)
	if test == nil {
		a.due = now.Add(retestAdmission) // don't go through all slices in every decision
	}
	return test
}

// testOn returns a test on the first slice, by name, that has an endpoint to spare. It is nil if none has.
func testOn(all iter.Seq[*discoveryv1.EndpointSlice]) []effect.Effect {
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

// answered applies the result of a test. A test that didn't reach the API server says nothing.
func (a *admissionTest) answered(now time.Time, r effect.Result) {
	switch {
	case r.Confirmed:
		*a = admissionTest{due: now.Add(testAdmissionEvery)}
	case r.Forbidden || !r.Failed():
		*a = admissionTest{due: now.Add(retestAdmission), failures: a.failures + 1, err: r.Error}
	default:
		a.due = now.Add(retestAdmission)
	}
}

// problem says why endpoints can't be taken out of service. It is empty if they can, or if that isn't known.
func (a *admissionTest) problem() string {
	switch {
	case a.failures < admissionFailures:
		return ""
	case a.err != "":
		return "the API server refuses the controller's change of an EndpointSlice (" + a.err + ")"
	}
	return "the API server doesn't apply Rollcall's admission policy or webhook to EndpointSlices"
}
