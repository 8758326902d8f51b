package sampler

import (
	"context"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// With a real API server, the sampler must find the watched pods on its node and the addresses of
// observers.
func TestClusterFindsPodsOnNodeAndObservers(t *testing.T) {
	t.Parallel()
	cp := controlplane.ForTest(t)
	shop, installation := cp.CreateNamespace(t, "sampler-shop"), cp.CreateNamespace(t, "sampler")
	k, err := NewCluster(cp.AdminConfig(), v1alpha1.Installation{Namespace: installation, LabelledOnly: true}, "sampler-here")
	if err != nil {
		t.Fatal(err)
	}
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{corev1.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	api, err := client.New(cp.AdminConfig(), client.Options{Scheme: scheme})
	if err != nil {
		t.Fatal(err)
	}
	create := func(pod corev1.Pod, namespace, ip string) *corev1.Pod {
		t.Helper()
		pod.Namespace, pod.UID, pod.Status = namespace, "", corev1.PodStatus{}
		if err := api.Create(t.Context(), &pod); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = api.Delete(context.Background(), &pod, client.GracePeriodSeconds(0)) })
		pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}}
		if err := api.Status().Update(t.Context(), &pod); err != nil {
			t.Fatal(err)
		}
		return &pod
	}
	localPod, remotePod, agent := newTestPod("web-0"), newTestPod("web-1"), newTestPod("agent-0")
	localPod.Spec.NodeName, remotePod.Spec.NodeName, agent.Spec.NodeName = "sampler-here", "sampler-there", "sampler-there"
	agent.Labels = map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "agent"}
	pod := create(localPod, shop, "10.7.0.1")
	create(remotePod, shop, "10.7.0.2")
	create(agent, installation, "10.7.0.99")
	foreignAgent := agent // belongs to another installation
	foreignAgent.Name = "agent-1"
	create(foreignAgent, shop, "10.7.0.98")

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- k.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	waitUntil := func(what string, ok func() bool) {
		t.Helper()
		for deadline := time.After(waitTimeout); !ok(); {
			select {
			case <-k.Changed():
			case <-deadline:
				t.Fatalf("timed out after %v waiting until %s; targets are %+v", waitTimeout, what, k.Targets())
			}
		}
	}
	p := newTestPresence("web", 0)
	p.Namespace, p.CreationTimestamp, p.Labels = shop, metav1.Time{}, map[string]string{v1alpha1.InstallationLabel: installation}
	if err := api.Create(t.Context(), &p); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = api.Delete(context.Background(), &p) })
	waitUntil("the pod of this node is a target", func() bool {
		all := k.Targets()
		return len(all) == 1 && all[0].PodKey == shop+"/web-0" && all[0].UID == pod.UID && all[0].Port == 8080 && all[0].Window == time.Second
	})
	if o := k.Observers(); len(o) != 1 || !o[netip.MustParseAddr("10.7.0.99")] {
		t.Errorf("got observers at %v, want 10.7.0.99", o)
	}
	p.Status.OtherPorts, p.Status.NotAlive = []int32{9090}, []v1alpha1.MemberStatus{{Name: "web-0", State: "Suspect"}}
	if err := api.Status().Update(t.Context(), &p); err != nil {
		t.Fatal(err)
	}
	waitUntil("the Presence's status applies", func() bool { return len(k.Targets()[0].OtherPorts) == 1 && k.Doubted(shop+"/web-0") })
	for _, step := range []struct {
		app     string
		targets int
	}{{"other", 0}, {"web", 1}} {
		pod.Labels = map[string]string{"app": step.app}
		if err := api.Update(t.Context(), pod); err != nil {
			t.Fatal(err)
		}
		waitUntil("the pod's label "+step.app+" applies", func() bool { return len(k.Targets()) == step.targets })
	}
	fo := v1alpha1.Failover{
		Namespace: shop, Name: "web-9",
		Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-9"},
	}
	if err := api.Create(t.Context(), &fo); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = api.Delete(context.Background(), &fo) })
	meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonMoving})
	if err := api.Status().Update(t.Context(), &fo); err != nil {
		t.Fatal(err)
	}
	web := types.NamespacedName{Namespace: shop, Name: "web"}
	for deadline := time.After(waitTimeout); !k.Moving(web); {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-deadline:
			t.Fatal("the Failover of the Presence wasn't noticed")
		}
	}
	if err := api.Delete(t.Context(), pod, client.GracePeriodSeconds(0)); err != nil {
		t.Fatal(err)
	}
	waitUntil("the deleted pod is no target", func() bool { return len(k.Targets()) == 0 })
}

func TestSamplerIgnoresTheStatusOfPresencesWithoutLocalPods(t *testing.T) {
	suspect := func(p *v1alpha1.Presence) { p.Status.NotAlive = []v1alpha1.MemberStatus{{Name: "a"}} }
	for _, tt := range []struct {
		name, presence          string
		change                  func(*v1alpha1.Presence)
		wantSelect, wantTargets bool
	}{
		{"the status of another node's Presence", "remote", suspect, false, false},
		{"the status of a local Presence", "local", suspect, false, true},
		{"a new spec", "remote", func(p *v1alpha1.Presence) { p.Generation++ }, true, false},
		{"new settings from a Service", "remote", func(p *v1alpha1.Presence) { p.Status.FromService = &v1alpha1.ServiceSettings{} }, true, false},
		{"another installation", "remote", func(p *v1alpha1.Presence) { p.Labels = map[string]string{v1alpha1.InstallationLabel: "b"} }, true, false},
	} {
		k := &KubeCluster{cacheChanges: make(kube.Changes, 1)}
		k.localPresences.Store(&map[types.NamespacedName]bool{{Namespace: "shop", Name: "local"}: true})
		k.localPresencesFreshness.Renew()
		k.targetsFreshness.Renew()
		before, after := newTestPresence(tt.presence, 0), newTestPresence(tt.presence, 0)
		tt.change(&after)
		k.onPresenceChange(&before, &after)
		if selects, targets := k.localPresencesFreshness.Renew(), k.targetsFreshness.Renew(); selects != tt.wantSelect || targets != tt.wantTargets {
			t.Errorf("%s: selects Presences again: %v, computes only targets: %v, want %v and %v", tt.name, selects, targets, tt.wantSelect, tt.wantTargets)
		}
	}
}
