package cluster

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// pointersTo returns pointers to the elements of a slice.
func pointersTo[T any](all []T) []*T {
	var to []*T
	for i := range all {
		to = append(to, &all[i])
	}
	return to
}

// workloadWithTwoPods returns two pods of a workload. Both have the label.
func workloadWithTwoPods(kind string) []corev1.Pod {
	var all []corev1.Pod
	for _, name := range []string{"web-0", "web-1"} {
		all = append(all, corev1.Pod{
			Namespace: "shop", Name: name, Labels: map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"},
			OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: "web", UID: "1", Controller: new(true)}},
			Spec:            corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 80}}}}},
		})
	}
	return all
}

func newService(name string, selectsLabel bool) corev1.Service {
	s := corev1.Service{Name: name, Spec: corev1.ServiceSpec{
		ClusterIP: "10.96.0.7", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}},
	}}
	if selectsLabel {
		s.Spec.Selector[v1alpha1.AcceptingLabel] = "true"
	}
	return s
}

func TestClientsStayIfWorkloadSelectsAcceptingLabel(t *testing.T) {
	for _, c := range []struct {
		name          string
		mode          v1alpha1.DivertMode
		requiresLabel bool
		moved         bool
		reason        string
	}{
		{"the workload doesn't select the label", "", false, true, v1alpha1.ReasonDiverted},
		{"the workload selects the label", "", true, false, v1alpha1.ReasonLabelInSelector},
		{"with readiness gates, the label isn't changed", v1alpha1.DivertReadinessGate, true, true, v1alpha1.ReasonNotGated},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := diversionForMode(c.mode, pointersTo(workloadWithTwoPods("StatefulSet")), pointersTo([]corev1.Service{newService("web", true)}), intstr.FromInt32(80))
			d.SetPodsWithPinnedLabel(map[types.UID]bool{"1": c.requiresLabel})
			if moved := d.CanDivertFrom(Pod{Name: "shop/web-0", HasAcceptingLabel: true, HasReadinessGate: true}); moved != c.moved {
				t.Errorf("clients can be moved off the pod: got %v", moved)
			}
			if _, reason, message := divertedCondition(d); reason != c.reason {
				t.Errorf("%s: %s", reason, message)
			}
		})
	}
}

func divertedCondition(d Diversion) (canDivert bool, reason, message string) {
	canDivert, p := d.DivertedCondition()
	return canDivert, p.Reason, p.Message()
}

func TestMessageNamesDeploymentOfReplicaSet(t *testing.T) {
	pods := workloadWithTwoPods("ReplicaSet")
	for i := range pods {
		pods[i].Labels["pod-template-hash"], pods[i].OwnerReferences[0].Name = "6c9bdf9978", "web-6c9bdf9978"
	}
	d := diversionForMode("", pointersTo(pods), pointersTo([]corev1.Service{newService("web", true)}), intstr.FromInt32(80))
	d.SetPodsWithPinnedLabel(map[types.UID]bool{"1": true})
	if _, _, message := divertedCondition(d); !strings.Contains(message, "of Deployment web,") || !strings.HasSuffix(message, "kubectl presence adopt web -n shop") {
		t.Error(message)
	}
}

// Each message begins with the worst problem. Its commands can be pasted into a shell.
func TestMessageNamesServiceProblemAndCommand(t *testing.T) {
	unlabelled := workloadWithTwoPods("Deployment")
	for i := range unlabelled {
		delete(unlabelled[i].Labels, v1alpha1.AcceptingLabel)
	}
	half := workloadWithTwoPods("Deployment")
	delete(half[1].Labels, v1alpha1.AcceptingLabel)
	headless := newService("pods", false)
	headless.Spec.ClusterIP = corev1.ClusterIPNone
	named := workloadWithTwoPods("StatefulSet")
	for i := range named {
		named[i].Spec.Hostname, named[i].Spec.Subdomain = named[i].Name, "pods"
	}
	for _, c := range []struct {
		pods        []corev1.Pod
		services    []corev1.Service
		wantMessage string
	}{
		{unlabelled, []corev1.Service{newService("web", true), newService("old", false)}, "Service shop/web has no endpoints among these 2 pods: it selects the label rollcall.dev/accepting, and the pods don't have it. Clients can't connect. Run: kubectl presence adopt web -n shop"},
		{unlabelled, []corev1.Service{newService("web", true), newService("api", true)}, "Services shop/api, shop/web have no endpoints among these 2 pods: they select the label rollcall.dev/accepting, and the pods don't have it. Clients can't connect. Run: kubectl presence adopt api -n shop; kubectl presence adopt web -n shop"},
		{workloadWithTwoPods(""), []corev1.Service{newService("web", false)}, "Service shop/web doesn't select rollcall.dev/accepting, so clients would reconnect to the failed pod. Run: kubectl presence adopt web -n shop"},
		{half, []corev1.Service{newService("web", true)}, "1 of 2 pods don't have the label rollcall.dev/accepting, for example web-1. No client reaches them, and none are moved off them. Run: kubectl presence adopt web -n shop"},
		{workloadWithTwoPods(""), []corev1.Service{newService("web", true), headless}, "Moving clients of Service shop/web. But headless Service shop/pods doesn't select rollcall.dev/accepting, so its clients reconnect to a failed pod, and wait longer. Run: kubectl presence adopt pods -n shop"},
		{named, []corev1.Service{newService("web", true), headless}, "Service shop/web doesn't route to a pod that is out of service."},
		{workloadWithTwoPods(""), nil, "No Service that selects rollcall.dev/accepting routes to servers.port of these pods. Run for the Service that clients use: kubectl presence adopt SERVICE -n shop"},
	} {
		_, reason, message := divertedCondition(diversionForMode("", pointersTo(c.pods), pointersTo(c.services), intstr.FromInt32(80)))
		if message != c.wantMessage {
			t.Errorf("%s:\n%s\nwant:\n%s", reason, message, c.wantMessage)
		}
		if strings.Contains(message, "kubectl ") && !strings.HasSuffix(message, " -n shop") {
			t.Errorf("the command lacks its namespace: %s", message)
		}
	}
}

// Running pods can't get the readiness gate, so the message contains the command that recreates
// them.
func TestMessageHasCommandThatAddsReadinessGate(t *testing.T) {
	spec := &v1alpha1.ServersSpec{Port: intstr.FromInt32(80)}
	for _, c := range []struct{ kind, owner, label, wantMessage string }{
		{"ReplicaSet", "web-6c9bdf9978", "pod-template-hash", "Run: kubectl rollout restart deployment/web -n shop"},
		{"ReplicaSet", "web-6c9bdf9978", "rollouts-pod-template-hash", "Run: kubectl argo rollouts restart web -n shop"},
		{"StatefulSet", "web", "", "Run: kubectl rollout restart statefulset/web -n shop"},
		{"DaemonSet", "web", "", "Run: kubectl rollout restart daemonset/web -n shop"},
		{"ReplicaSet", "web", "", "Recreate these pods."},
	} {
		pods := workloadWithTwoPods(c.kind)
		for i := range pods {
			pods[i].Labels = map[string]string{"app": "web"}
			pods[i].OwnerReferences[0].Name = c.owner
			if c.label != "" {
				pods[i].Labels[c.label] = "6c9bdf9978"
			}
		}
		_, reason, message := divertedCondition(chooseOutOfServiceMethod(spec, AdmissionFeatures{InjectsReadinessGate: true}, pointersTo(pods), pointersTo([]corev1.Service{newService("web", false)})))
		if reason != v1alpha1.ReasonNotGated || !strings.HasSuffix(message, c.wantMessage) {
			t.Errorf("got %s: %s, want it to end with %s", reason, message, c.wantMessage)
		}
		pods[0].Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
		if d := chooseOutOfServiceMethod(spec, AdmissionFeatures{InjectsReadinessGate: true}, pointersTo(pods), pointersTo([]corev1.Service{newService("web", false)})); !d.CanDivertFrom(Pod{HasReadinessGate: true}) || d.CanDivertFrom(Pod{}) {
			t.Error("during a rollout, want clients moved off pods with the gate, and not off others")
		}
	}
}

func TestDefaultDivertModeDependsOnServicesAndGates(t *testing.T) {
	gated := workloadWithTwoPods("")
	for i := range gated {
		gated[i].Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
	}
	for _, c := range []struct {
		name         string
		mode         v1alpha1.DivertMode
		gatesNewPods bool
		pods         []corev1.Pod
		services     []corev1.Service
		want         v1alpha1.DivertMode
	}{
		{"the Service selects the label", "", true, gated, []corev1.Service{newService("web", true)}, v1alpha1.DivertLabel},
		{"the Service doesn't select the label, and new pods get the gate", "", true, workloadWithTwoPods(""), []corev1.Service{newService("web", false)}, v1alpha1.DivertReadinessGate},
		{"one of two Services doesn't select the label", "", true, workloadWithTwoPods(""), []corev1.Service{newService("web", true), newService("old", false)}, v1alpha1.DivertReadinessGate},
		{"a person gave the pods the gate", "", false, gated, []corev1.Service{newService("web", false)}, v1alpha1.DivertReadinessGate},
		{"nothing gives pods the gate", "", false, workloadWithTwoPods(""), []corev1.Service{newService("web", false)}, v1alpha1.DivertLabel},
		{"the Presence sets the mode", v1alpha1.DivertLabel, true, gated, []corev1.Service{newService("web", false)}, v1alpha1.DivertLabel},
	} {
		spec := &v1alpha1.ServersSpec{Port: intstr.FromInt32(80), Failover: v1alpha1.FailoverPolicy{Divert: c.mode}}
		if d := chooseOutOfServiceMethod(spec, AdmissionFeatures{InjectsReadinessGate: c.gatesNewPods}, pointersTo(c.pods), pointersTo(c.services)); d.DivertMode != c.want {
			t.Errorf("%s: got mode %s, want %s", c.name, d.DivertMode, c.want)
		}
	}
}
