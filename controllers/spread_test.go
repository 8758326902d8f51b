package controllers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

var spreadStart = time.Unix(1_700_000_000, 0)

// spreadWorld has three nodes. server-0 and the leader, server-1, share node-0, and node-2 is free.
type spreadWorld struct {
	nodes     []*corev1.Node
	pods      []*corev1.Pod
	judgement *assess.Result
	evicted   []string
}

func cpu(amount string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(amount), corev1.ResourcePods: resource.MustParse("110")}
}

func newOwnPod(name, node, cpuRequest string) *corev1.Pod {
	requests := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpuRequest)}
	return &corev1.Pod{
		Namespace: "rollcall-system", Name: name,
		Spec:   corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}},
		Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(spreadStart.Add(-time.Hour))}}},
	}
}

func newSpreadWorld() *spreadWorld {
	w := &spreadWorld{judgement: &assess.Result{Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{}}}}
	w.judgement.NodeJudgement.Verdicts = map[string]verdict.Verdict{}
	for i, home := range []string{"node-0", "node-0", "node-1"} {
		name, inv := fmt.Sprint("node-", i), w.judgement.Inventory
		w.nodes = append(w.nodes, &corev1.Node{Name: name, Status: corev1.NodeStatus{Allocatable: cpu("1")}})
		inv.Nodes[name], inv.ObserverCandidates = cluster.Node{Name: name}, append(inv.ObserverCandidates, verdict.ObserverCandidate{Name: name})
		w.judgement.NodeJudgement.Verdicts[name] = verdict.Verdict{State: verdict.Alive}
		p := newOwnPod(fmt.Sprint("server-", i), home, "200m")
		p.Labels = map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: pods.ServerComponent}
		w.pods = append(w.pods, p)
	}
	return w
}

// newSpreader returns a spreader whose evictions are only recorded, as if the scheduler chose the same node again.
func (w *spreadWorld) newSpreader() *spreader {
	w.judgement.Inventory.CrowdedNode = cluster.FindCrowdedNode(slices.Values(w.pods))
	b := fake.NewClientBuilder().WithIndex(&corev1.Pod{}, "spec.nodeName", func(o client.Object) []string { return []string{o.(*corev1.Pod).Spec.NodeName} })
	for _, n := range w.nodes {
		b.WithObjects(n)
	}
	for _, p := range w.pods {
		b.WithObjects(p)
	}
	api := b.WithInterceptorFuncs(interceptor.Funcs{SubResourceCreate: func(_ context.Context, _ client.Client, _ string, pod, _ client.Object, _ ...client.SubResourceCreateOption) error {
		w.evicted = append(w.evicted, pod.GetName())
		return nil
	}}).Build()
	return &spreader{
		Namespace: "rollcall-system", Self: "server-1", Judgement: func() *assess.Result { return w.judgement }, API: api, Live: api, Logger: slog.New(slog.DiscardHandler)}
}

func TestAPodMovesOnlyIfThatIsSafeAndHelps(t *testing.T) {
	taint := func(w *spreadWorld) {
		w.nodes[2].Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
	}
	for name, c := range map[string]struct {
		change   func(*spreadWorld)
		wantMove bool
	}{
		"a node is free": {func(*spreadWorld) {}, true},
		"the pods tolerate its taint": {func(w *spreadWorld) {
			taint(w)
			w.pods[0].Spec.Tolerations = []corev1.Toleration{{Key: "gpu", Operator: corev1.TolerationOpExists}}
		}, true},
		"the kubelet has evicted an earlier replica": {func(w *spreadWorld) {
			evicted := w.pods[2].DeepCopy()
			evicted.Name, evicted.Status = "server-old", corev1.PodStatus{Phase: corev1.PodFailed}
			w.pods = append(w.pods, evicted)
		}, true},
		"the pods are spread":       {change: func(w *spreadWorld) { w.pods[0].Spec.NodeName = "node-2" }},
		"the free node has a taint": {change: taint},
		"it is cordoned":            {change: func(w *spreadWorld) { w.nodes[2].Spec.Unschedulable = true }},
		"it is full":                {change: func(w *spreadWorld) { w.pods = append(w.pods, newOwnPod("big", "node-2", "900m")) }},
		"the pods don't select it":  {change: func(w *spreadWorld) { w.pods[0].Spec.NodeSelector = map[string]string{"pool": "system"} }},
		"it has only just come back": {change: func(w *spreadWorld) {
			w.judgement.NodeJudgement.Verdicts["node-2"] = verdict.Verdict{State: verdict.Alive, Since: spreadStart}
		}},
		"a replica isn't ready":         {change: func(w *spreadWorld) { w.pods[2].Status.Conditions = nil }},
		"a replica has only just begun": {change: func(w *spreadWorld) { w.pods[2].Status.Conditions[0].LastTransitionTime = metav1.NewTime(spreadStart) }},
		"a rollout is in progress":      {change: func(w *spreadWorld) { w.pods[2].Labels["controller-revision-hash"] = "new" }},
		"a replica's node is dead": {change: func(w *spreadWorld) {
			w.judgement.NodeJudgement.Verdicts["node-1"] = verdict.Verdict{State: verdict.Dead}
		}},
		"Rollcall is paused": {change: func(w *spreadWorld) { w.judgement.NodeJudgement.Brake.FailoverStopped = true }},
		"a failover has just begun": {change: func(w *spreadWorld) {
			w.judgement.Failovers = []*v1alpha1.Failover{{CreationTimestamp: metav1.NewTime(spreadStart)}}
		}},
		"the pod has a volume": {change: func(w *spreadWorld) {
			w.pods[0].Spec.Volumes = []corev1.Volume{{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSpreadWorld()
			c.change(w)
			if err := w.newSpreader().step(t.Context(), spreadStart); err != nil {
				t.Fatal(err)
			}
			if c.wantMove && !slices.Equal(w.evicted, []string{"server-0"}) || !c.wantMove && w.evicted != nil {
				t.Errorf("Evicted: %v", w.evicted)
			}
		})
	}
}

func TestEvictionsThatDoNotHelpBecomeRare(t *testing.T) {
	w := newSpreadWorld()
	s := w.newSpreader()
	for now := spreadStart; now.Before(spreadStart.Add(3 * time.Hour)); now = now.Add(time.Minute) {
		if err := s.step(t.Context(), now); err != nil {
			t.Fatal(err)
		}
	}
	if len(w.evicted) != 5 { // after 0, 10, 30, 70 and 150 minutes
		t.Errorf("%d evictions in three hours, want 5", len(w.evicted))
	}
}
