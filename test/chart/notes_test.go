package chart

import (
	"context"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	control "github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// The notes after an installation that ignores the label contain a Presence to apply.
func TestPresenceInInstallNotesIsValid(t *testing.T) {
	out, err := requireHelm(t).Run(t.Context(), "install", "rollcall", requireHelm(t).ChartDir(), "--namespace", releaseNamespace, "--dry-run=client", "--set", "controller.watchServices=false")
	if err != nil {
		t.Fatal(err)
	}
	_, notes, _ := strings.Cut(out, "\nNOTES:\n")
	manifest := regexp.MustCompile(`(?m)^  apiVersion: rollcall.dev/.*\n(?:  .+\n)+`).FindString(notes)
	if manifest == "" || !strings.Contains(notes, "kubectl apply -f web.yaml") {
		t.Fatalf("the notes have no Presence or no kubectl apply:\n%s", notes)
	}
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, "shop")
	presence := parseManifests(t, regexp.MustCompile(`(?m)^  `).ReplaceAllString(manifest, ""))[0]
	if err := c.apply(t, presence, metav1.DryRunAll); err != nil {
		t.Errorf("%v in\n%s", err, manifest)
	}
	if strings.Contains(notes, "deploy/rollcall-controller") {
		t.Error("The notes name a Deployment that the small profile lacks")
	}
}

// Without controller.taintNodes and controller.nodeCondition, the controllers may not undo what they did
// to dead nodes. No pods would run on such a node, and tools that power off dead nodes would go on doing so.
func TestUpgradeNotesRemoveMarksOfNodes(t *testing.T) {
	testsize.RequireFull(t)
	c, cp := newTestCluster(t), controlplane.ForTest(t)
	ns := cp.CreateNamespace(t, "notes")
	helm := c.helmRunner(t, ns)
	helm("install", "rollcall", requireHelm(t).ChartDir(), "--set", smallProfile+",controller.nodeCondition=true,controller.taintNodes=true")

	nodes := c.clientset.CoreV1().Nodes()
	for name, installation := range map[string]string{"left": ns, "other-installation": "elsewhere"} {
		node, err := nodes.Create(t.Context(), &corev1.Node{
			Name: name, Annotations: map[string]string{v1alpha1.TaintedByAnnotation: installation},
			Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: v1alpha1.UnreachableTaint, Effect: corev1.TaintEffectNoExecute}}},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = nodes.Delete(context.WithoutCancel(t.Context()), name, metav1.DeleteOptions{}) })
		node.Status.Conditions = []corev1.NodeCondition{
			{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
			{Type: v1alpha1.NodeDead, Status: corev1.ConditionTrue, Message: control.NodeDeadMessagePrefix(installation) + "15 pings weren't answered"},
		}
		if _, err := nodes.UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	notes := helm("upgrade", "rollcall", requireHelm(t).ChartDir(), "--set", smallProfile)
	commands := regexp.MustCompile(`(?m)^  kubectl (patch|taint) node.*`).FindAllString(notes, -1)
	if len(commands) != 2 {
		t.Fatalf("The notes have %d commands for nodes, want 2:\n%s", len(commands), notes)
	}
	for _, command := range commands {
		shell := exec.CommandContext(t.Context(), "sh", "-c", strings.Replace(command, "kubectl", cp.KubectlPath()+" --kubeconfig "+cp.AdminKubeconfig(), 1))
		if out, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	node, err := nodes.Get(t.Context(), "left", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := node.Status.Conditions; len(got) != 1 || got[0].Type != corev1.NodeReady {
		t.Errorf("After the commands, the node has the conditions %+v, want only Ready", got)
	}
	if slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == v1alpha1.UnreachableTaint }) {
		t.Errorf("After the commands, the node has the taints %+v", node.Spec.Taints)
	}
}
