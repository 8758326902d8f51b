package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

// troubleSearchPattern matches the searches for log lines that a healthy installation may lack. Any other grep must
// find something.
var troubleSearchPattern = regexp.MustCompile(`grep -i (warn|etcd)`)

const (
	// crictlPackage is the tool with which a runbook pauses Rollcall on a node.
	crictlPackage  = "sigs.k8s.io/cri-tools/cmd/crictl@v1.37.0"
	firstServerPod = "rollcall-server-0"
)

// TestRunbooks runs the commands of the runbooks on the default installation. TestDocs runs them in the full
// profile.
func TestRunbooks(t *testing.T) {
	env := requireCluster(t)
	env.requireFaultInjector(t)
	blocks, err := docs.ReadCodeBlocks(env.repoRoot)
	if err != nil {
		t.Fatal(err)
	}
	tools := filepath.Join(env.repoRoot, "bin", "e2e-programs")
	if _, err := env.runCommand(t.Context(), "", "env", "GOBIN="+tools, "go", "install", crictlPackage); err != nil {
		t.Fatal(err)
	}
	env.installDefaults(t)
	if err := env.applyManifest(t.Context(), docs.RunbookManifests); err != nil {
		t.Fatal(err)
	}
	for _, p := range docs.Runbooks() {
		name := strings.TrimSuffix(filepath.Base(p.Path), ".md")
		t.Run(name, func(t *testing.T) {
			switch name {
			case "README":
				env.pauseWithoutAPIServer(t, docs.PauseOnNode(blocks), tools)
			case "RollcallNobodyLeads":
				env.crashController(t)
				p.Placeholders = map[string]string{"POD": firstServerPod}
			case "RollcallPaused":
				env.runRunbookCommands(t, "kubectl exec -n rollcall-system rollcall-server-0 -c controller -- /rollcall pause")
				defer env.runRunbookCommands(t, "kubectl exec -n rollcall-system rollcall-server-0 -c server -- /rollcall resume")
			}
			for _, commands := range p.InSmallProfile().Commands(blocks) {
				env.runRunbookCommands(t, commands)
				if strings.Contains(commands, "presence drain") { // Put the server back in service.
					env.runRunbookCommands(t, "kubectl delete failovers -n rollcall-system --field-selector metadata.name!=drained")
				}
			}
		})
	}
}

// pauseWithoutAPIServer runs the command on a node while the API server is stopped. Then it resumes Rollcall. The
// directory tools has crictl.
func (env *testEnv) pauseWithoutAPIServer(t *testing.T, command, tools string) {
	t.Helper()
	node := env.mustGetFirstServerPod(t).Spec.NodeName
	socket := filepath.Join(filepath.Dir(os.Getenv("KUBECONFIG")), "nodes", node, "containerd.sock")
	if err := env.faults.PauseAPIServer(t.Context()); err != nil {
		t.Fatal(err)
	}
	out, err := env.faults.RunOnNode(t.Context(), node, "env", "CONTAINER_RUNTIME_ENDPOINT=unix://"+socket,
		"bash", "-ec", "PATH=$1:$PATH\n"+command, "runbook", tools)
	if err := errors.Join(err, env.faults.ResumeAPIServer(t.Context())); err != nil {
		t.Fatal(err)
	}
	t.Logf("$ %s%s", command, out)
	if !strings.Contains(out, "Rollcall is paused") {
		t.Error("the command didn't pause Rollcall")
	}
	env.runRunbookCommands(t, "kubectl exec -n rollcall-system sts/rollcall-server -- /rollcall resume")
}

// crashController kills the controller of the first pod, and waits until it is ready again.
func (env *testEnv) crashController(t *testing.T) {
	t.Helper()
	controllerOf := func(pod *corev1.Pod) corev1.ContainerStatus {
		all := pod.Status.ContainerStatuses
		return all[slices.IndexFunc(all, func(c corev1.ContainerStatus) bool { return c.Name == "controller" })]
	}
	pod := env.mustGetFirstServerPod(t)
	before := controllerOf(pod)
	_, id, _ := strings.Cut(before.ContainerID, "://")
	if err := fault.Signal(t.Context(), env.faults, pod.Spec.NodeName, id, "KILL"); err != nil {
		t.Fatal(err)
	}
	if err := poll(t.Context(), "the controller to restart", time.Minute, func() (bool, error) {
		now := controllerOf(env.mustGetFirstServerPod(t))
		return now.Ready && now.RestartCount > before.RestartCount, nil
	}); err != nil {
		t.Fatal(err)
	}
}

func (env *testEnv) mustGetFirstServerPod(t *testing.T) *corev1.Pod {
	t.Helper()
	pod, err := env.kube.CoreV1().Pods(rollcallNamespace).Get(t.Context(), firstServerPod, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

// installDefaults installs the chart with its default values, until the test ends.
func (env *testEnv) installDefaults(t *testing.T) {
	t.Helper()
	t.Cleanup(func() {
		if *keepOnFailure && t.Failed() {
			return
		}
		ctx, cancel := cleanupContext(t)
		defer cancel()
		for _, command := range [][]string{
			{env.helm, "uninstall", releaseName, "--namespace", rollcallNamespace, "--ignore-not-found"},
			{env.kubectl, "delete", "crd", "presences.rollcall.dev", "failovers.rollcall.dev", "--ignore-not-found", "--timeout=1m"},
			{env.kubectl, "delete", "namespace", rollcallNamespace, "--ignore-not-found", "--timeout=2m"},
		} {
			if _, err := env.runCommand(ctx, "", command[0], command[1:]...); err != nil {
				t.Error(err)
			}
		}
	})
	chart, began := filepath.Join(env.repoRoot, "charts", "rollcall"), time.Now()
	args := []string{"install", releaseName, chart, "--namespace", rollcallNamespace, "--create-namespace", "--wait"}
	if _, err := env.runCommand(t.Context(), "", env.helm, append(args, helmArgsFromFlags(t)...)...); err != nil {
		t.Fatal(err)
	}
	if err := poll(t.Context(), "Rollcall's Presences to be healthy", time.Minute, func() (bool, error) {
		err := env.checkPresencesReadyIn(t.Context(), rollcallNamespace)
		return err == nil, err
	}); err != nil {
		t.Fatal(err)
	}
	t.Logf("the installation took %s", formatSeconds(time.Since(began)))
}

// runRunbookCommands fails the test if any command of a pipeline fails, or if kubectl finds nothing.
func (env *testEnv) runRunbookCommands(t *testing.T, commands string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	script := troubleSearchPattern.ReplaceAllString(commands, "{ $0 || [ $$? = 1 ]; }")
	path := strings.Join([]string{filepath.Join(env.repoRoot, "bin"), filepath.Dir(env.helm), filepath.Dir(env.kubectl)}, ":")
	began := time.Now()
	out, err := env.runCommand(ctx, "", "bash", "-eo", "pipefail", "-c", "PATH=$1:$PATH\n"+script, "runbook", path)
	t.Logf("%s$ %s\n%s", formatSeconds(time.Since(began)), strings.TrimSpace(commands), out)
	if err != nil {
		t.Error(err)
	}
	if strings.Contains(out, docs.NothingFound) {
		t.Errorf("kubectl found nothing:\n%s", commands)
	}
}
