package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// listFixture is the KubeCluster of the node n1, with a real API server. The test writes the node's list.
type listFixture struct {
	t               *testing.T
	api             client.Client
	namespace, shop string
	cluster         *KubeCluster
	watches         atomic.Int64 // how many the agent has opened
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func newListFixture(t *testing.T) *listFixture {
	cp := controlplane.ForTest(t)
	api, err := kube.New(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	f := &listFixture{t: t, api: api, namespace: cp.CreateNamespace(t, "agent"), shop: cp.CreateNamespace(t, "shop")}
	config := cp.AdminConfig()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(r)
			if err == nil && response.StatusCode == http.StatusOK && r.URL.Query().Get("watch") == "true" {
				f.watches.Add(1)
			}
			return response, err
		})
	})
	if f.cluster, err = NewCluster(config, v1alpha1.Installation{Namespace: f.namespace, LabelledOnly: true}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	runInBackground(t, "the cluster", f.cluster.Run)
	runInBackground(t, "the watch of the list", func(ctx context.Context) error { return f.cluster.watchProbeList(ctx, "n1") })
	return f
}

// createPresence creates a Presence with a selector of its own, and returns the entry of its pod.
func (f *listFixture) createPresence(namespace, name string) pods.ProbeTarget {
	f.t.Helper()
	p := &v1alpha1.Presence{
		Namespace: namespace, Name: name, Labels: map[string]string{v1alpha1.InstallationLabel: f.namespace},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}, Port: intstr.FromString("http"),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		}},
	}
	if err := f.api.Create(f.t.Context(), p); err != nil {
		f.t.Fatal(err)
	}
	return pods.ProbeTarget{
		Namespace: namespace, Name: name + "-0", UID: "u1", Presence: name, Node: "n2", IP: "10.0.0.1",
		Ports: map[string]int32{"http": 80, "admin": 81}, ObserverIndex: 1, ObserverCount: 3,
	}
}

func (f *listFixture) list(data map[string]string) *corev1.ConfigMap {
	return &corev1.ConfigMap{Namespace: f.namespace, Name: pods.ProbeListName("n1"), Data: data}
}

func (f *listFixture) publish(targets ...pods.ProbeTarget) {
	f.t.Helper()
	text, _ := pods.EncodeProbeList(targets)
	list := f.list(map[string]string{pods.ProbeListKey: text})
	if f.api.Update(f.t.Context(), list) == nil {
		return
	}
	if err := f.api.Create(f.t.Context(), list); err != nil {
		f.t.Fatal(err)
	}
}

func (f *listFixture) waitForAddresses(what string, want ...string) {
	f.t.Helper()
	harness.Eventually(f.t, what, func() bool {
		return slices.EqualFunc(f.cluster.Targets(), want, func(t Target, address string) bool { return t.Address == address })
	})
}

func TestAgentOpensFourWatchesForAnyNumberOfPresences(t *testing.T) {
	t.Parallel()
	f := newListFixture(t)
	var pods []pods.ProbeTarget
	for _, count := range []int{1, 50} {
		for len(pods) < count {
			pods = append(pods, f.createPresence(f.shop, fmt.Sprint("web-", len(pods))))
		}
		f.publish(pods...)
		harness.Eventually(t, "the agent knows all servers", func() bool { return len(f.cluster.Targets()) == count && f.watches.Load() >= 4 })
		if got := f.watches.Load(); got != 4 {
			t.Errorf("with %d Presences: got %d watches, want 4", count, got)
		}
	}
}

func TestAgentCombinesItsListWithThePresences(t *testing.T) {
	t.Parallel()
	f := newListFixture(t)
	web := f.createPresence(f.shop, "web")
	f.publish(web, f.createPresence(f.namespace, "own"))
	f.waitForAddresses("the pod of the shop is a server, and the entry for the agent's own namespace is ignored", "10.0.0.1:80")
	a := computeAssignment("n1", f.namespace, f.cluster, func(string) bool { return false })
	if len(a.podsToProbe) != 1 || !a.podsToProbe[0].OutsideRollcallNamespace || a.podsToProbe[0].PodUID != "u1" {
		t.Errorf("the agent probes %+v, want the foreign pod u1", a.podsToProbe)
	}

	patch := func(text string) {
		t.Helper()
		p := &v1alpha1.Presence{Namespace: f.shop, Name: "web"}
		if err := f.api.Patch(t.Context(), p, client.RawPatch("application/merge-patch+json", []byte(text))); err != nil {
			t.Fatal(err)
		}
	}
	f.cluster.setProbeList(f.list(map[string]string{pods.ProbeListKey: "damaged"}))
	patch(`{"spec": {"servers": {"probe": {"port": "admin", "progress": {"preset": "vllm"}}}}}`)
	f.waitForAddresses("a changed Presence applies to the last valid list", "10.0.0.1:81")
	a = computeAssignment("n1", f.namespace, f.cluster, func(string) bool { return false })
	if got, want := a.scrapeTurnsByPod[web.NamespacedName()], (metricsScrapeTurn{1, 3}); got != want {
		t.Errorf("got the turn %v, want %v from the list", got, want)
	}

	patch(`{"metadata": {"labels": {"rollcall.dev/installation": "other"}}}`)
	f.waitForAddresses("the agent leaves the pod to another installation")
	patch(`{"metadata": {"labels": {"rollcall.dev/installation": "` + f.namespace + `"}}}`)
	f.waitForAddresses("the Presence is back", "10.0.0.1:81")
	if err := f.api.Delete(t.Context(), f.list(nil)); err != nil {
		t.Fatal(err)
	}
	f.waitForAddresses("without a list, there is no server")
}

func TestAgentIgnoresPresencesOfPodsThatItDoesNotProbe(t *testing.T) {
	k := &KubeCluster{installation: v1alpha1.Installation{Namespace: "rc"}, cacheChanges: make(kube.Changes, 1)}
	text, _ := pods.EncodeProbeList([]pods.ProbeTarget{{Namespace: "shop", Name: "web-0", UID: "u", Presence: "web", IP: "10.0.0.1", ObserverCount: 1}})
	k.setProbeList(&corev1.ConfigMap{Data: map[string]string{pods.ProbeListKey: text}})
	for _, tt := range []struct {
		namespace, name     string
		wantOwn, wantListed bool
	}{{"shop", "web", false, true}, {"shop", "cart", false, false}, {"rc", "servers", true, false}} {
		k.ownTargetsFreshness.Renew()
		k.listedTargetsFreshness.Renew()
		p := serverPresence(tt.namespace, tt.name, intstr.FromInt32(80))
		k.onPresenceChange(p, p)
		if own, listed := k.ownTargetsFreshness.Renew(), k.listedTargetsFreshness.Renew(); own != tt.wantOwn || listed != tt.wantListed {
			t.Errorf("%+v: the agent computes its own servers again: %v, and the listed ones: %v", tt, own, listed)
		}
	}
}

func TestReportsNameThePodThatWasProbed(t *testing.T) {
	o := wire.Observation{Incarnation: "from the server"}
	if got := withPodUID(prober.Target{PodUID: "u1", ProbeSpec: "{}"}, o).Incarnation; got != "u1" {
		t.Errorf("an application's server: got the incarnation %q, want its pod's UID", got)
	}
	if got := withPodUID(prober.Target{PodUID: "u1"}, o).Incarnation; got != o.Incarnation {
		t.Errorf("a heartbeat server: got the incarnation %q, want its own", got)
	}
}
