package e2e

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"text/template"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Evictees are ordinary pods with the default tolerations, which the taint must evict. They use Rollcall's
// image, because every node has it, and run the server of `rollcall check`, without a client.
const evicteeDeployment, evicteeReplicas = "lodgers", 4

var evicteeTemplate = template.Must(template.New("lodgers").Parse(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{.Name}}, namespace: {{.Namespace}}}
spec:
  replicas: {{.Count}}
  selector: {matchLabels: {app: {{.Name}}}}
  template:
    metadata: {labels: {app: {{.Name}}}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [{{.Node}}]}]}}
      containers:
        - name: lodger
          image: {{.Image}}
          imagePullPolicy: IfNotPresent
          args: [check-pod]
`))

// testNodeTainted powers off a node. Rollcall must taint it, so that its pods are replaced on other nodes.
// Without Rollcall, Kubernetes would wait another 300 s after it has noticed the failure.
func testNodeTainted(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	s.must(s.upgradeRelease("controller.taintNodes=true", "--wait"))
	s.must(s.setOnDeadPolicy(t.Context(), v1alpha1.OnDeadTaint, time.Second))
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.setOnDeadPolicy(ctx, v1alpha1.OnDeadAdvise, v1alpha1.DefaultTaintAfter); err != nil {
			t.Error(err)
		}
	})
	node := s.victimServer(t).Spec.NodeName
	s.deployEvictees(t, node)
	s.must(s.waitUntilAllReady(t.Context()))

	s.noteLeadersOnNode(node)
	repair := s.makeNodeUnreachable(node, s.faults.PowerOff, s.faults.PowerOn)
	s.result.addObservation("nodes: DEAD 1 after %s", formatSeconds(s.waitForRow(kindMember, timelineMemberName(nodesPresence, node), time.Minute, deadStateRow)))
	s.result.addObservation("tainted after %s", formatSeconds(s.waitFor(node+" to be tainted", time.Minute, func() (bool, error) {
		return s.hasTaint(node)
	})))
	s.result.addObservation("its pods Ready on other nodes after %s", formatSeconds(s.waitFor("the pods of "+node+" to be replaced on other nodes", 2*time.Minute, func() (bool, error) {
		elsewhere, readyPods, err := s.countEvictees(t.Context(), node)
		if err != nil {
			return false, err
		}
		return elsewhere == evicteeReplicas && readyPods == evicteeReplicas, fmt.Errorf("of %d, %d are elsewhere, and %d are Ready", evicteeReplicas, elsewhere, readyPods)
	})))
	s.holdFaultFor(nodeDownDuration)
	s.result.addKubernetesReaction("%s, and its pods would be deleted 300 s later", s.describeNotReady(kindNode, node))
	repair()
	s.waitFor("the taint of "+node+" to be removed", 2*time.Minute, func() (bool, error) {
		has, err := s.hasTaint(node)
		return err == nil && !has, err
	})
	s.result.addObservation("after the node was back: taint removed after %s", formatSeconds(time.Since(s.repairedAt)))
	s.waitFor("the Presence to show the evacuation", time.Minute, func() (bool, error) {
		var p v1alpha1.Presence
		if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: rollcallNamespace, Name: nodesPresence}, &p); err != nil {
			return false, err
		}
		for _, e := range p.Status.Evacuations {
			if e.Node == node && e.UntaintedAt != nil && e.Pods >= evicteeReplicas {
				s.result.addObservation("status.evacuations: %d of %d pods elsewhere", e.Elsewhere, e.Pods)
				return true, nil
			}
		}
		return false, fmt.Errorf("its evacuations are %+v", p.Status.Evacuations)
	})
}

// setOnDeadPolicy sets what Rollcall does with a node that has been Dead for the given time.
func (env *testEnv) setOnDeadPolicy(ctx context.Context, mode v1alpha1.OnDeadMode, after time.Duration) error {
	var p v1alpha1.Presence
	if err := env.api.Get(ctx, client.ObjectKey{Namespace: rollcallNamespace, Name: nodesPresence}, &p); err != nil {
		return err
	}
	old := p.DeepCopy()
	p.Spec.Nodes.OnDead = v1alpha1.OnDeadPolicy{Mode: mode, After: &metav1.Duration{Duration: after}}
	return env.api.Patch(ctx, &p, client.MergeFrom(old))
}

// deployEvictees starts ordinary pods on a node.
func (s *faultScenario) deployEvictees(t *testing.T, node string) {
	t.Helper()
	var b bytes.Buffer
	s.must(evicteeTemplate.Execute(&b, map[string]any{"Name": evicteeDeployment, "Namespace": clientsNamespace, "Count": evicteeReplicas, "Node": node, "Image": s.installedImage(t)}))
	s.must(s.applyManifest(t.Context(), b.String()))
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := s.runCommand(ctx, "", s.kubectl, "delete", "deployment", evicteeDeployment, "--namespace", clientsNamespace); err != nil {
			t.Error(err)
		}
	})
	s.waitFor("pods to run on "+node, time.Minute, func() (bool, error) {
		elsewhere, readyPods, err := s.countEvictees(t.Context(), node)
		if err != nil {
			return false, err
		}
		return elsewhere == 0 && readyPods == evicteeReplicas, fmt.Errorf("of %d, %d are elsewhere, and %d are Ready", evicteeReplicas, elsewhere, readyPods)
	})
}

// countEvictees counts the pods that run on other nodes, and all pods that are Ready. It ignores pods that
// are being deleted, because they stay in the list while their node is down.
func (s *faultScenario) countEvictees(ctx context.Context, node string) (elsewhere, readyPods int, err error) {
	pods, err := s.kube.CoreV1().Pods(clientsNamespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + evicteeDeployment})
	if err != nil {
		return 0, 0, err
	}
	for i := range pods.Items {
		p := &pods.Items[i]
		if p.DeletionTimestamp != nil {
			continue
		}
		if p.Spec.NodeName != node {
			elsewhere++
		}
		if isPodReady(p) {
			readyPods++
		}
	}
	return elsewhere, readyPods, nil
}

func (s *faultScenario) hasTaint(name string) (bool, error) {
	node, err := s.kube.CoreV1().Nodes().Get(s.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	for _, taint := range node.Spec.Taints {
		if taint.Key == v1alpha1.UnreachableTaint && taint.Effect == corev1.TaintEffectNoExecute {
			return true, nil
		}
	}
	return false, nil
}
