package sampler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestADeselectedPodStaysATargetUntilTheSevererReleasesIt(t *testing.T) {
	for newLabel, wantTargets := range map[string]int{"none": 0, "replica": 1} {
		web, replicas, pod := newTestPresence("web", 1), newTestPresence("replicas", 2), newTestPod("a")
		web.Spec.Servers.FollowEndpoints, web.Spec.Servers.Failover.Handover = &v1alpha1.FollowEndpointsPolicy{}, v1alpha1.HandoverHTTP
		replicas.Spec.Servers.Selector.MatchLabels["app"] = "replica"
		k := newKubeCluster(v1alpha1.Installation{}, "here")
		refresh := func() []Target {
			presences, pods := []v1alpha1.Presence{web, replicas}, []corev1.Pod{pod}
			return k.refreshFollowed(findTargets(presences, pods, k.installation, k.node), presences, pods)
		}
		if refresh(); len(k.Followed()) != 1 || k.Followed()[pod.UID].Release != nil {
			t.Fatalf("a selected pod is followed as %+v", k.Followed())
		}
		pod.Labels["app"] = newLabel
		for range 2 {
			if all := refresh(); len(all) != 1 || !all[0].handsOver || k.Followed()[pod.UID].Presence.Name != "web" {
				t.Fatalf("with the label %s, the targets are %+v", newLabel, all)
			}
		}
		k.Followed()[pod.UID].OnReset()
		if w := (podWatcher{followed: k.followed, target: Target{UID: pod.UID}, isMovingClients: func() bool { return false }}); !w.mayGetResets() {
			t.Error("the severer's resets count as dropped requests")
		}
		k.Followed()[pod.UID].Release()
		if all := refresh(); len(all) != wantTargets || len(k.Followed()) > 0 {
			t.Errorf("with the label %s, a released pod has the targets %+v", newLabel, all)
		}
	}
}

func TestACachedPodKeepsTheLengthOfItsHook(t *testing.T) {
	pod := newTestPod("a")
	hook := &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"sleep", "15"}}}
	pod.Spec.Containers = []corev1.Container{{Name: "app", Lifecycle: &corev1.Lifecycle{PreStop: hook}}}
	cached, _ := stripLocalPod(&pod)
	if all := cached.(*corev1.Pod).Spec.Containers; len(all) != 1 || all[0].Lifecycle.PreStop.Sleep.Seconds != 15 {
		t.Errorf("got the containers %+v", all)
	}
}
