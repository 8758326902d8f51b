package e2e

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
)

const stacksNamespace = "deadlocks"

var answeredObserversPattern = regexp.MustCompile(`(\d+) of (\d+) observers get answers in time`)

// A deadlockCase is a Deployment of a server in programs/deadlocks.
type deadlockCase struct {
	Name, Runtime, Script, Memory string
	// HasTmpVolume also makes the root read-only.
	HasTmpVolume bool
	// extraServers listen on the ports after 8080.
	extraServers int
	// want is a pattern for the saved text.
	want string
}

var deadlockCases = []deadlockCase{
	{Name: "go", Runtime: "go", Script: "exec /deadlocks", want: `main\.transfer`},
	{Name: "go-little-memory", Runtime: "go", Script: "exec /deadlocks", Memory: "32Mi", want: `Raise its limit`},
	{Name: "python", Runtime: "python", Script: "exec python3 /deadlock.py 0.0.0.0 8080 secret", HasTmpVolume: true, want: `transfer \(deadlock\.py`},
	{Name: "java", Runtime: "java", Script: "exec java Deadlock 0.0.0.0 8080 secret", want: `Java-level deadlock(?s:.*)Deadlock\.transfer`},
	{Name: "java-read-only", Runtime: "java", Script: "exec java Deadlock 0.0.0.0 8080", HasTmpVolume: true, want: `Deadlock\.transfer`},
	{Name: "java-little-memory", Runtime: "java", Script: "exec java Deadlock 0.0.0.0 8080", Memory: "72Mi", want: `Raise its limit`},
	{
		// These JVMs are a pipeline, because SIGQUIT kills neither a container's first process nor a shell's background job.
		Name: "java-without-signals", Runtime: "java", extraServers: 2, want: `(?s:an attach could kill it.*){3}`,
		Script: "java -Xrs -XX:+DisableAttachMechanism Deadlock 0.0.0.0 8080 | " +
			"JAVA_TOOL_OPTIONS='-Xrs -XX:+DisableAttachMechanism' java Deadlock 0.0.0.0 8081 | " +
			"java -XX:VMOptionsFile=/no-signals.options Deadlock 0.0.0.0 8082",
	},
}

var deadlockManifest = template.Must(template.New("").Parse(`
apiVersion: v1
kind: Service
metadata: {name: {{.Name}}, namespace: ` + stacksNamespace + `, labels: {rollcall.dev/mode: Automatic}}
spec: {selector: {app: {{.Name}}}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{.Name}}, namespace: ` + stacksNamespace + `}
spec:
  replicas: 0
  selector: {matchLabels: {app: {{.Name}}}}
  template:
    metadata: {labels: {app: {{.Name}}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      volumes: [{name: tmp, emptyDir: {}}]
      containers:
        - name: server
          image: rollcall-dev/e2e-deadlocks:dev
          command: [sh, -c, {{printf "%q" .Script}}]
          readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, failureThreshold: 6}
          resources: {requests: {cpu: 50m}, limits: {memory: {{or .Memory "256Mi"}}}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: {{.HasTmpVolume}}}
          {{if .HasTmpVolume}}volumeMounts: [{name: tmp, mountPath: /tmp}]{{end}}
`))

// TestStacks follows docs/stacks.md, deadlocks servers, and reads their stacks as `why` says. It needs the lab. With
// -installed, Rollcall must have the default values.
func TestStacks(t *testing.T) {
	env := requireCluster(t)
	env.requireFaultInjector(t)
	if _, err := env.runCommand(t.Context(), "", "programs/deadlocks/build"); err != nil {
		t.Fatal(err)
	}
	env.mustRunScript(t, cmp.Or(os.Getenv(fault.LabEnvVar), "hack/lab/lab")+" load bin/e2e-stacks/*.tar")
	undoLater := func(script string) {
		t.Cleanup(func() {
			if !*keepOnFailure || !t.Failed() {
				env.mustRunScript(t, script)
			}
		})
	}
	if !*useExistingInstall {
		env.mustRunScript(t, "helm install rollcall charts/rollcall -n rollcall-system --create-namespace --wait")
		undoLater("helm uninstall rollcall -n rollcall-system --wait")
	}
	env.mustRunScript(t, fmt.Sprintf("kubectl create namespace %s; kubectl label namespace %[1]s pod-security.kubernetes.io/enforce=restricted", stacksNamespace))
	undoLater("kubectl delete namespace " + stacksNamespace)
	env.mustRunScript(t, "STACKS_IMAGE=rollcall-dev/e2e-stacks:dev\n"+stacksCommands(t, "sed ")+stacksCommands(t, "kubectl create rolebinding"))
	undoLater(stacksCommands(t, "kubectl logs") + stacksCommands(t, "kubectl delete"))
	for _, c := range deadlockCases {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			env.testDeadlock(t, c)
		})
	}
}

func (env *testEnv) testDeadlock(t *testing.T, c deadlockCase) {
	ctx, pods := t.Context(), env.kube.CoreV1().Pods(stacksNamespace)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var manifest strings.Builder
	must(deadlockManifest.Execute(&manifest, c))
	must(env.applyManifest(ctx, manifest.String()))
	env.mustRunScript(t, strings.NewReplacer("web", c.Name, "java", c.Runtime).Replace(stacksCommands(t, "kubectl patch")))
	env.mustRunScript(t, fmt.Sprintf(`kubectl scale -n %s deployment/%s --replicas=2
kubectl rollout status -n %[1]s deployment/%[2]s
kubectl wait -n %[1]s presence/%[2]s.derived --for=create
kubectl wait -n %[1]s presence/%[2]s.derived --for=jsonpath={.status.counts.alive}=2 --timeout=2m`, stacksNamespace, c.Name))
	list, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "app=" + c.Name})
	must(err)
	name := list.Items[0].Name
	// An agent's vote counts only after the pod has answered it.
	must(poll(ctx, "the agents to get answers", 2*time.Minute, func() (bool, error) {
		why, err := env.runCommand(ctx, "", env.kubectl, "presence", "why", name, "-n", stacksNamespace)
		counts := answeredObserversPattern.FindStringSubmatch(why)
		return counts != nil && counts[1] == counts[2], err
	}))
	getFromEachServer := func(path string) {
		t.Helper()
		for i := range 1 + c.extraServers {
			_, err := pods.ProxyGet("http", name, strconv.Itoa(8080+i), path, nil).DoRaw(ctx)
			must(err)
		}
	}

	getFromEachServer("deadlock")
	began := time.Now()
	must(poll(ctx, "a Failover with stacks", 3*time.Minute, func() (bool, error) {
		var failovers v1alpha1.FailoverList
		err := env.api.List(ctx, &failovers, client.InNamespace(stacksNamespace))
		return slices.ContainsFunc(failovers.Items, func(fo v1alpha1.Failover) bool {
			return fo.Spec.Server == name && fo.Annotations["rollcall.dev/stacks"] != ""
		}), err
	}))
	t.Logf("saved %s after the deadlock", formatSeconds(time.Since(began)))
	why := env.mustRunScript(t, strings.ReplaceAll(stacksCommands(t, "kubectl presence why POD"), "POD", name))
	read := regexp.MustCompile(`kubectl get configmap .*`).FindString(why)
	if read == "" {
		t.Fatal("why doesn't point to the stacks")
	}
	if text := env.mustRunScript(t, read); !regexp.MustCompile(c.want).MatchString(text) || strings.Contains(text, "secret") {
		t.Errorf("the stacks must match %s, and must not show the command line", c.want)
	}

	getFromEachServer("alive")
	pod, err := pods.Get(ctx, name, metav1.GetOptions{})
	must(err)
	if restartCount(pod) != 0 || len(pod.Spec.EphemeralContainers) != 1 {
		t.Errorf("the pod has %d restarts and %d ephemeral containers, want 0 and 1", restartCount(pod), len(pod.Spec.EphemeralContainers))
	}
	env.mustRunScript(t, "kubectl delete -n "+stacksNamespace+" deployment,service "+c.Name)
}

// stacksCommands returns the block of the guide that begins with prefix, for the test's namespace.
func stacksCommands(t *testing.T, prefix string) string {
	t.Helper()
	blocks, err := docs.ReadCodeBlocks("../..")
	i := slices.IndexFunc(blocks, func(b docs.CodeBlock) bool { return b.Page == "docs/stacks.md" && strings.HasPrefix(b.Code, prefix) })
	if i < 0 {
		t.Fatalf("the guide has no command that begins with %q (error: %v)", prefix, err)
	}
	return strings.ReplaceAll(blocks[i].Code, "shop", stacksNamespace)
}

// mustRunScript runs commands in the root of the repository, also while the test cleans up. It returns their output.
func (env *testEnv) mustRunScript(t *testing.T, script string) string {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	out, err := env.runCommand(ctx, "", "env", "-C", env.repoRoot, "bash", "-eo", "pipefail", "-c", script)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("$ %s\n%s", strings.TrimSpace(script), out)
	return out
}
