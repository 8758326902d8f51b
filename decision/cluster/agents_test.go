package cluster

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestMessageExplainsMissingAgentOfNode(t *testing.T) {
	pod := func(name, node string, status corev1.PodStatus) *corev1.Pod {
		return &corev1.Pod{
			Namespace: "rc", Name: name, Labels: map[string]string{pods.ComponentLabel: pods.AgentComponent},
			Spec: corev1.PodSpec{NodeName: node}, Status: status,
		}
	}
	waitingStatus := func(reason, message string) corev1.PodStatus {
		return corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}}}}
	}
	unscheduled := pod("agent-4", "", corev1.PodStatus{Conditions: []corev1.PodCondition{
		{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "insufficient cpu."},
	}})
	unscheduled.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{
			{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{"n4"}},
		}}},
	}}}
	nodes := map[string]Node{"n1": {}, "n2": {}, "n3": {blockingTaints: []string{"gpu=yes:NoSchedule"}}, "n4": {}, "n5": {}}
	all := map[string]*corev1.Pod{}
	for _, p := range []*corev1.Pod{
		pod("agent-1", "n1", corev1.PodStatus{Phase: corev1.PodRunning}),
		pod("agent-2", "n2", waitingStatus("ImagePullBackOff", `Back-off pulling image "x"`)), unscheduled,
		pod("agent-5", "n5", waitingStatus("ContainerCreating", "")),
	} {
		all[p.Name] = p
	}
	problems := agentProblems(nodes, "rc", all)
	for name, want := range map[string]string{
		"n1": "",
		"n2": "Its agent, pod rc/agent-2, doesn't run: ImagePullBackOff: Back-off pulling image \"x\". Run: kubectl describe pod agent-2 -n rc",
		"n3": "It has no agent pod. Does the agents' DaemonSet tolerate its taints (gpu=yes:NoSchedule)? Run: kubectl describe daemonset -n rc -l app.kubernetes.io/component=agent",
		"n4": "Its agent, pod rc/agent-4, doesn't run: Unschedulable: insufficient cpu. Run: kubectl describe pod agent-4 -n rc",
		"n5": "",
	} {
		if got := problems[name]; got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}
