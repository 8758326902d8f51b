package docs_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// operatorGuideBlock returns the block of the guide for operators that begins with prefix.
func operatorGuideBlock(t *testing.T, prefix string) string {
	t.Helper()
	for _, b := range readCodeBlocks(t) {
		if b.Page == "docs/react-to-failovers.md" && strings.HasPrefix(b.Code, prefix) {
			return b.Code
		}
	}
	t.Fatalf("no block of the guide begins with %q", prefix)
	return ""
}

// buildGuideOperator follows the guide in an empty directory, and returns the program. The clone has the last commit of
// this repository, without uncommitted changes.
func buildGuideOperator(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs(repoRoot)
	must(t, err)
	sums, err := os.ReadFile(filepath.Join(root, "go.sum")) // with them, Go needs no checksum database
	must(t, err)
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": operatorGuideBlock(t, "module "), "go.sum": string(sums)} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	// With the settings of hack/go-env, Go finds the dependencies in its build cache.
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", `. "$ROOT/hack/go-env"; `+operatorGuideBlock(t, "git clone"))
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "ROOT="+root, "ROLLCALL_URL=file://"+root, "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return filepath.Join(dir, "deletion-cost")
}

// startGuideOperator runs the program with only the permissions of the guide's Role.
func startGuideOperator(t *testing.T, cp *controlplane.ControlPlane) {
	t.Helper()
	shellWithInstallation(t)(operatorGuideBlock(t, "kubectl apply"), "")
	kubeconfig, err := cp.WriteKubeconfig("system:serviceaccount:shop:deletion-cost")
	must(t, err)
	cmd := exec.CommandContext(t.Context(), buildGuideOperator(t))
	cmd.Env, cmd.Stderr = []string{"KUBECONFIG=" + kubeconfig}, t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
}

func TestTheOperatorOfTheGuideActsOnlyOnFailedPodsThatRollcallMoves(t *testing.T) {
	cp := controlplane.ForTest(t)
	startGuideOperator(t, cp)
	scheme := runtime.NewScheme()
	must(t, corev1.AddToScheme(scheme))
	must(t, v1alpha1.AddToScheme(scheme))
	api, err := client.New(cp.AdminConfig(), client.Options{Scheme: scheme})
	must(t, err)

	// fail creates a pod, and the guide's Failover for it. Like each new Failover, that has no status.
	fail := func(name string, change func(*v1alpha1.FailoverSpec)) {
		fo := shownFailover(t)
		fo.Name, fo.Spec.Server = name, name
		change(&fo.Spec)
		must(t, api.Create(t.Context(), &corev1.Pod{
			Namespace: fo.Namespace, Name: name,
			Spec: corev1.PodSpec{ServiceAccountName: "deletion-cost", Containers: []corev1.Container{{Name: "web", Image: "web"}}},
		}))
		must(t, api.Create(t.Context(), &fo))
	}
	costOf := func(name string) (cost string, exists bool) {
		var pod corev1.Pod
		must(t, api.Get(t.Context(), client.ObjectKey{Namespace: "shop", Name: name}, &pod))
		cost, exists = pod.Annotations[corev1.PodDeletionCost]
		return cost, exists
	}
	hasActedOn := func(name string) bool {
		cost, _ := costOf(name)
		return cost == "-100"
	}
	fail("first", func(*v1alpha1.FailoverSpec) {})
	harness.Eventually(t, "the operator has acted on the guide's Failover", func() bool { return hasActedOn("first") })

	ignored := map[string]func(*v1alpha1.FailoverSpec){
		"advice":       func(s *v1alpha1.FailoverSpec) { s.Mode = v1alpha1.ModeAdvise },
		"without-mode": func(s *v1alpha1.FailoverSpec) { s.Mode = "" },
		"node":         func(s *v1alpha1.FailoverSpec) { s.Scope = v1alpha1.ScopeNode },
		"drain":        func(s *v1alpha1.FailoverSpec) { s.Reason = v1alpha1.FailoverDrain },
	}
	for name, change := range ignored {
		fail(name, change)
	}
	// The operator handles new Failovers in their order.
	fail("last", func(s *v1alpha1.FailoverSpec) { s.Reason = v1alpha1.FailoverDead })
	harness.Eventually(t, "the operator has acted on the last Failover", func() bool { return hasActedOn("last") })
	for name := range ignored {
		if hasActedOn(name) {
			t.Errorf("the operator has acted on the Failover %s", name)
		}
	}

	end := func(name, reason string) {
		var fo v1alpha1.Failover
		must(t, api.Get(t.Context(), client.ObjectKey{Namespace: "shop", Name: name}, &fo))
		meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: reason})
		must(t, api.Status().Update(t.Context(), &fo))
	}
	end("last", v1alpha1.ReasonMoved)
	fail("last-again", func(s *v1alpha1.FailoverSpec) { s.Server = "last" })
	end("last-again", v1alpha1.ReasonUndone)
	end("first", v1alpha1.ReasonUndone)
	harness.Eventually(t, "the operator has removed the cost after Undone", func() bool {
		_, exists := costOf("first")
		return !exists
	})
	if !hasActedOn("last") {
		t.Error("the operator has removed the cost of a pod with one Failover that ended as Moved")
	}
}
