package sampler

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func newTestPresence(name string, created int64) v1alpha1.Presence {
	p := v1alpha1.Presence{Namespace: "shop", Name: name, CreationTimestamp: metav1.Unix(created, 0)}
	p.Spec.Servers = &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}, Port: intstr.FromString("http"),
		Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/"}},
	}
	return p
}

func newTestPod(name string) corev1.Pod {
	return corev1.Pod{
		Namespace: "shop", Name: name, UID: types.UID("uid-" + name), Labels: map[string]string{"app": "web"},
		Spec: corev1.PodSpec{NodeName: "here", Containers: []corev1.Container{{
			Name: "web", Image: "none", Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}},
		}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}, {IP: "fd00::1"}}},
	}
}

func TestSamplerSelectsPodsOfPresencesOnNode(t *testing.T) {
	installation := v1alpha1.Installation{Namespace: "rollcall"}
	for _, tt := range []struct {
		name   string
		change func(*v1alpha1.Presence, *corev1.Pod)
		// refused is a part of Target.Refused.
		wantTarget bool
		refused    string
	}{
		{"a pod of a service", func(*v1alpha1.Presence, *corev1.Pod) {}, true, ""},
		{"by the port's number", func(p *v1alpha1.Presence, _ *corev1.Pod) { p.Spec.Servers.Port = intstr.FromInt32(8080) }, true, ""},
		{"a heartbeat server", func(p *v1alpha1.Presence, _ *corev1.Pod) { p.Spec.Servers.Probe = v1alpha1.ProbeSpec{} }, false, ""},
		{"a pod on another node", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Spec.NodeName = "there" }, false, ""},
		{"a pod in another namespace", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Namespace = "bank" }, false, ""},
		{"a pod that isn't selected", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Labels = nil }, false, ""},
		{"a Presence of another installation", func(p *v1alpha1.Presence, _ *corev1.Pod) {
			p.Labels = map[string]string{v1alpha1.InstallationLabel: "rollcall-2"}
		}, false, ""},
		{"a failed pod", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Status.Phase = corev1.PodFailed }, false, ""},
		{"a pod without an address", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Status.PodIPs = nil }, false, ""},
		{"a selector that can't be read", func(p *v1alpha1.Presence, _ *corev1.Pod) {
			p.Spec.Servers.Selector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "a", Operator: "Near"}}
		}, false, ""},
		{"a pod with hostNetwork", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Spec.HostNetwork = true }, true, "remove hostNetwork from the pod"},
		{"a port that the pod doesn't have", func(p *v1alpha1.Presence, _ *corev1.Pod) { p.Spec.Servers.Port = intstr.FromString("grpc") }, true,
			`called "grpc": set spec.servers.port of Presence web`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, pod := newTestPresence("web", 1), newTestPod("web-0")
			tt.change(&p, &pod)
			all := findTargets([]v1alpha1.Presence{p}, []corev1.Pod{pod}, installation, "here")
			if len(all) != 0 != tt.wantTarget {
				t.Fatalf("got targets %+v, want one: %v", all, tt.wantTarget)
			}
			if !tt.wantTarget {
				return
			}
			if got := all[0].Refused; (got == "") != (tt.refused == "") || !strings.Contains(got, tt.refused) {
				t.Errorf("got the refusal %q, want %q in it", got, tt.refused)
			}
			want := Target{
				PodKey: "shop/web-0", Presence: types.NamespacedName{Namespace: "shop", Name: "web"}, UID: "uid-web-0", Port: 8080, hasIdentity: true, Window: time.Second, Silence: 1400 * time.Millisecond, Refused: all[0].Refused,
				Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")},
			}
			if all[0].Port == 0 {
				want.Port = 0
			}
			if !all[0].equal(want) {
				t.Errorf("got target %+v, want %+v", all[0], want)
			}
		})
	}
}

func TestDoubtedPodsAreSuspectOrOverloaded(t *testing.T) {
	web, servers := newTestPresence("web", 1), newTestPresence("servers", 2)
	servers.Spec.Servers.Probe = v1alpha1.ProbeSpec{}
	for _, p := range []*v1alpha1.Presence{&web, &servers} {
		p.Status.NotAlive = []v1alpha1.MemberStatus{{Name: p.Name + "-0", State: "Suspect"}, {Name: p.Name + "-1", State: "Overloaded"}, {Name: p.Name + "-2", State: "Unknown"}}
	}
	got := suspectPods([]v1alpha1.Presence{web, servers, {}})
	if len(got) != 2 || !got["shop/web-0"] || !got["shop/web-1"] {
		t.Errorf("got %v, want the Suspect and the Overloaded pod of web", got)
	}
}

func TestOldestPresenceGetsSharedPods(t *testing.T) {
	young, old := newTestPresence("young", 2), newTestPresence("old", 1)
	young.Spec.Servers.Port = intstr.FromInt32(1)
	old.Spec.Servers.Overload.Window = metav1.Duration{Duration: 3 * time.Second}
	pods := []corev1.Pod{newTestPod("web-1"), newTestPod("web-0")}
	all := findTargets([]v1alpha1.Presence{young, old}, pods, v1alpha1.Installation{}, "here")
	if len(all) != 2 || all[0].PodKey != "shop/web-0" || all[1].PodKey != "shop/web-1" || all[0].Port != 8080 || all[0].Window != 3*time.Second {
		t.Errorf("got targets %+v", all)
	}
	// An older Presence of heartbeat servers takes the pod away from the younger one.
	old.Spec.Servers.Probe = v1alpha1.ProbeSpec{}
	if all := findTargets([]v1alpha1.Presence{young, old}, pods, v1alpha1.Installation{}, "here"); len(all) != 0 {
		t.Errorf("got targets %+v", all)
	}
	if slices.EqualFunc(all, all[:1], Target.equal) {
		t.Error("two different lists count as equal")
	}
}
