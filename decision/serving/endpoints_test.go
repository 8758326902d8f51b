package serving

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// newSlice returns an EndpointSlice of a Service. Each letter in pods is an endpoint, which is ready if it is
// a capital. annotated is the annotation of the installation "rc".
func newSlice(service, name, pods, annotated string) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{Namespace: "shop", Name: name, Labels: map[string]string{
		discoveryv1.LabelServiceName: service, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io",
	}}
	if annotated != "" {
		s.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation("rc"): annotated}
	}
	for pod := range strings.SplitSeq(pods, "") {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			TargetRef: &corev1.ObjectReference{UID: types.UID(strings.ToLower(pod))}, Conditions: discoveryv1.EndpointConditions{Ready: new(pod != strings.ToLower(pod))},
		})
	}
	return s
}

func TestAnnotationsNameThePodsThatAreOutOfService(t *testing.T) {
	foreign := newSlice("web", "web-1", "aBC", "")
	foreign.Annotations = map[string]string{v1alpha1.OutOfServiceAnnotation("other"): "a"}
	custom := newSlice("web", "web-1", "ABC", "")
	custom.Labels[discoveryv1.LabelManagedBy] = "example.com"
	type sliceList = []*discoveryv1.EndpointSlice
	for _, c := range []struct {
		name             string
		slices           sliceList
		out              map[string]string // the incarnation in the directive, by pod
		recalled         string
		evicted, failed  string // the pod that Rollcall has evicted, and the terminating pod that doesn't answer
		want, wantEvents []string
	}{
		{name: "all pods are in service", slices: sliceList{newSlice("web", "web-1", "ABC", "")}},
		{name: "a pod leaves each slice that lists it", out: map[string]string{"a": "a"},
			slices: sliceList{newSlice("web", "web-1", "AB", ""), newSlice("web", "web-2", "C", ""), newSlice("metrics", "metrics-1", "ABC", "")},
			want:   []string{"metrics-1 [a]", "web-1 [a]"}},
		{name: "it is out", out: map[string]string{"a": "a"}, slices: sliceList{newSlice("web", "web-1", "aBC", "a")}},
		{name: "the webhook has missed a write", out: map[string]string{"a": "a"}, slices: sliceList{newSlice("web", "web-1", "ABC", "a")}, want: []string{"web-1 [a]"}},
		{name: "the last ready endpoint stays", out: map[string]string{"a": "a"}, slices: sliceList{newSlice("web", "web-1", "Abc", "a")}, wantEvents: []string{"ServerStays"}},
		{name: "one of two pods returns", out: map[string]string{"b": "b"}, slices: sliceList{newSlice("web", "web-1", "abC", "a,b")}, want: []string{"web-1 [b] resync"}},
		{name: "the other pods need its help", out: map[string]string{"a": "a"}, recalled: "a", slices: sliceList{newSlice("web", "web-1", "aBC", "a")}, want: []string{"web-1 [] resync"}},
		{name: "no Presence selects the pods any more", slices: sliceList{newSlice("old", "old-1", "xY", "x")}, want: []string{"old-1 [] resync"}},
		{name: "a new pod has the name of the failed one", out: map[string]string{"a": "z"}, slices: sliceList{newSlice("web", "web-1", "ABC", "")}},
		{name: "the only pod still hangs after its eviction", evicted: "a", failed: "a", slices: sliceList{newSlice("web", "web-1", "a", "")}, want: []string{"web-1 [a]"}},
		{name: "the only pod works again after its eviction", evicted: "a", slices: sliceList{newSlice("web", "web-1", "a", "a")}, want: []string{"web-1 [] resync"}},
		{name: "a pod closes its port during a rolling update", failed: "a", slices: sliceList{newSlice("web", "web-1", "a", "")}},
		{name: "another installation has taken a pod out", slices: sliceList{foreign}},
		{name: "another controller manages the slice", out: map[string]string{"a": "a"}, slices: sliceList{custom}},
	} {
		t.Run(c.name, func(t *testing.T) {
			group := &assess.MemberGroup{Presence: &v1alpha1.Presence{Namespace: "shop"}, Diversion: cluster.Diversion{
				Namespace: "shop", DivertMode: v1alpha1.DivertEndpointSlice, DivertableServices: []string{"web"}, PodsByService: map[string][]string{"web": nil, "metrics": nil},
			}}
			group.PlanDecision.Rulings = map[string]plan.Ruling{"shop/" + c.recalled: {GetsClients: true}}
			inventory := &cluster.Inventory{PresenceByPod: map[string]string{"shop/a": "shop/web"}}
			s := Input{
				Result:    &assess.Result{Inventory: inventory, Groups: map[types.NamespacedName]*assess.MemberGroup{{Namespace: "shop", Name: "web"}: group}},
				Endpoints: cluster.NewEndpointSlices(), InstallationNamespace: "rc", PendingDrains: map[string]record.Directive{},
			}
			for _, name := range []string{"a", "b", "c"} {
				group.Pods = append(group.Pods, cluster.Pod{Name: "shop/" + name, UID: types.UID(name), Terminating: name == c.evicted || name == c.failed})
			}
			group.RecentRestarts = []v1alpha1.Restart{{Server: c.evicted}}
			group.Judgement.Verdicts = map[string]verdict.Verdict{"shop/" + c.failed: {State: verdict.Suspect, StateWithoutExemption: verdict.Overloaded}}
			for pod, incarnation := range c.out {
				s.PendingDrains["shop/"+pod] = record.Directive{Drain: true, Incarnation: incarnation}
			}
			for _, one := range c.slices {
				s.Endpoints.Put(one)
			}
			var got, events []string
			for _, e := range new(Reconciler).Decide(s) {
				switch e := e.(type) {
				case effect.SetOutOfService:
					got = append(got, fmt.Sprint(e.Slice.Name, " ", e.Pods)+map[bool]string{true: " resync"}[e.ForceSliceResync])
				case effect.Event:
					events = append(events, e.Reason)
				}
			}
			if slices.Sort(got); !slices.Equal(got, c.want) || !slices.Equal(events, c.wantEvents) {
				t.Errorf("got %q and the Events %q, want %q and %q", got, events, c.want, c.wantEvents)
			}
		})
	}
}
