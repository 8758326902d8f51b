package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/docs"
)

// A guideStep is something that a new user does.
type guideStep struct {
	// code begins a block on a page in docs/. Without a page, it is a script for what the guides say in words.
	page, code string
	// want is a pattern for the output. If the last line only reads a status, it is repeated until that matches.
	want string
}

// createShop creates the user's own workload: the example of the README, with a liveness probe.
const createShop = `sed 's/rollcall-try/shop/; /readinessProbe/{p;s/readiness/liveness/}' docs/examples/hang.yaml | kubectl apply -f -
kubectl delete -n shop deployment/clients
kubectl rollout status -n shop deployment/web`

// restrictShop gives the workload a NetworkPolicy that keeps Rollcall's agents out.
const restrictShop = `kubectl apply -f - <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: own, namespace: shop}
spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}
END`

// startWorker runs an MQTT client with the guide's pod template, and waits until it is online.
var startWorker = guideStep{
	code: `kubectl patch --local -f pod.yaml -o yaml -p "
spec:
  containers:
    - name: worker
      image: $MOSQUITTO
      command: [sh, -c, 'cd /var/run/rollcall; exec mosquitto_sub -h rollcall.rollcall-system -p 8883 --cafile ca.crt
        -u im/workers -P \$(cat token) -i ` + workerPod + ` -k 10 -t \\\$rollcall/presence/im/workers/+']
" | kubectl apply -n im -f -
kubectl get presence workers -n im -o 'jsonpath=online={.status.counts.alive}'`,
	want: "online=1",
}

// workerPod is the name of the client in mqtt-clients.md.
const workerPod = "worker-6d9f7c5b8-q8v7n"

// awaitRollcall waits for what `helm upgrade` and `kubectl apply` have started.
var awaitRollcall = guideStep{
	code: `kubectl rollout status -n rollcall-system statefulsets,daemonsets
kubectl get presence -n rollcall-system -o 'jsonpath={..conditions[?(@.type=="Healthy")].status}'`,
	want: "True True",
}

var guideSteps = []guideStep{
	{"services.md", "helm install rollcall", ""},
	{code: "helm upgrade rollcall charts/rollcall -n rollcall-system --reset-then-reuse-values --set observeOnly=true"},
	{code: createShop},
	awaitRollcall,
	{"services.md", "kubectl presence check\n", `ok +detected(?s:.*)observe only`},
	{"install.md", "kubectl get events", ""},
	{"install.md", "kubectl label namespace", ""},
	{code: "kubectl get presence -n shop", want: `web\.derived`},
	{"install.md", "helm upgrade", ""},
	awaitRollcall,
	{"install.md", "helm test", `ok +served again`},
	{"alerts.md", "helm template", "kind: PrometheusRule"},
	{"mqtt-clients.md", "kubectl create namespace", ""},
	{"mqtt-clients.md", "kubectl get secret", ""},
	startWorker,
	{"mqtt-clients.md", "kubectl get presence", "(?i)online"},
	{"mqtt-clients.md", "kubectl presence who worker\n", workerPod},
	{code: "kubectl delete namespace im"},
	{"services.md", "kubectl presence hangs", ""},
	{"services.md", "kubectl presence check -n", `What would hold(?s:.*)\nweb +(HTTP|reset at)`},
	{"services.md", "kubectl label service web -n shop rollcall.dev/mode=Automatic", `web\.derived +Automatic .*True`},
	{"services.md", "kubectl presence check -n", `What holds now:(?s:.*)\nweb +(HTTP|reset at)`},
	{"chains.md", "kubectl presence why", ""},
	{code: restrictShop},
	{"services.md", "kubectl presence network-policy", "created"},
	{code: "kubectl delete networkpolicies -n shop --all"},
	{"services.md", "kubectl label namespace", ""},
	{"services.md", "kubectl exec", "Rollcall is paused"},
	{code: "kubectl exec -n rollcall-system sts/rollcall-server -- /rollcall resume"},
	{"services.md", "kubectl label service web -n shop rollcall.dev/mode=Off", ""},
	{code: "kubectl get presence -n shop", want: docs.NothingFound},
	{code: "kubectl label service web -n shop rollcall.dev/mode=Automatic --overwrite"},
	{"settings.md", "kubectl apply -f web.yaml", `web +Automatic .*True`},
	{"liveness-probes.md", "kubectl patch presence", "patched"},
	{"liveness-probes.md", "helm upgrade", ""},
	{code: "kubectl get -n shop deployment/web presence/web -o 'jsonpath=probe={..livenessProbe} after={..restart.after}'", want: `probe= after=\d`},
	{"nodes.md", "helm upgrade", ""},
	{"nodes.md", "kubectl label", ""},
	awaitRollcall,
	{"operations.md", "job=new-authorities", ""},
	{"services.md", "kubectl presence check\n", `ok +served again`},
	{code: "! kubectl presence leftovers", want: `FIX +deployment/web in namespace shop`},
	{"liveness-probes.md", "kubectl presence adopt", ""},
	{"install.md", "kubectl presence leftovers", "Found no workload"},
	{"install.md", "helm uninstall", "Cleaned up"},
	{"install.md", "kubectl delete pvc", ""},
	{code: "kubectl delete namespace shop --wait=false && kubectl delete namespace rollcall-system && kubectl create namespace rollcall-system"},
	{"gitops.md", "helm template rollcall charts/rollcall -n rollcall-system --set profile", ""},
	awaitRollcall,
	{"gitops.md", "helm template rollcall charts/rollcall -n rollcall-system --set crds", "Cleaned up"},
}

func (s guideStep) runs(b docs.CodeBlock) bool {
	return b.Page == "docs/"+s.page && strings.HasPrefix(b.Code, s.code) && !onlyNamedPattern.MatchString(b.Code)
}

// onlyNamedPattern matches the commands that a sentence only names.
var onlyNamedPattern = regexp.MustCompile(`^(helm \w+|kubectl drain|kubectl presence( why| drain| adopt)?)\n$`)

func TestEachCommandOfTheGuidesHasAStep(t *testing.T) {
	// hack/e2e builds the image and the plugin itself. The taint is Kubernetes' own, for a machine that is off.
	// test/clients runs curl.
	leftOut := regexp.MustCompile(`^(REPOSITORY=|kubectl taint |curl )`)
	guides := regexp.MustCompile(`^docs/(install|gitops|services|settings|liveness-probes|nodes|chains|alerts|mqtt-clients)\.md$`)
	blocks, err := docs.ReadCodeBlocks("../..")
	if err != nil {
		t.Fatal(err)
	}
	var inTestDocs []string
	for _, p := range docs.CommandPages {
		if guides.MatchString(p.Path) {
			inTestDocs = append(inTestDocs, p.Commands(blocks)...)
		}
	}
	for _, b := range blocks {
		needsStep := guides.MatchString(b.Page) && b.Language == "sh" && !leftOut.MatchString(b.Code) && !onlyNamedPattern.MatchString(b.Code)
		if needsStep && !slices.Contains(inTestDocs, b.Code) && !slices.ContainsFunc(guideSteps, func(s guideStep) bool { return s.runs(b) }) {
			t.Errorf("%s: add this to guideSteps:\n%s", b.Page, b.Code)
		}
	}
	for _, s := range guideSteps {
		if s.page != "" && !slices.ContainsFunc(blocks, s.runs) {
			t.Errorf("%s has no command that begins with %q", s.page, s.code)
		}
	}
}

// TestGuides follows the guides as a new user does, from the installation of the small profile to its removal.
// The nodes must have the chart's image, as on the lab.
func TestGuides(t *testing.T) {
	env, dir := requireCluster(t), t.TempDir()
	blocks, blocksErr := docs.ReadCodeBlocks(env.repoRoot)
	version, versionErr := env.kube.Discovery().ServerVersion()
	if err := errors.Join(blocksErr, versionErr); err != nil {
		t.Fatal(err)
	}
	t.Logf("Kubernetes %s", version)
	save := func(file, header, page, beginning string) error {
		block := blocks[slices.IndexFunc(blocks, guideStep{page: page, code: beginning}.runs)]
		return os.WriteFile(filepath.Join(dir, file), []byte(header+block.Code), 0o644)
	}
	if err := errors.Join(save("web.yaml", "", "settings.md", "apiVersion:"),
		save("workers.yaml", "", "mqtt-clients.md", "apiVersion:"),
		save("pod.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: "+workerPod+"}\n", "mqtt-clients.md", "spec:\n  serviceAccountName"),
		os.Symlink(filepath.Join(env.repoRoot, "charts"), filepath.Join(dir, "charts")),
		os.Symlink(filepath.Join(env.repoRoot, "docs"), filepath.Join(dir, "docs"))); err != nil {
		t.Fatal(err)
	}
	changes := []string{" --watch", ""} // the step repeats such a command instead
	if version.Minor < "36" {
		changes = append(changes, "--api-versions admissionregistration.k8s.io/v1/MutatingAdmissionPolicy", "") // as gitops.md says
	}
	for _, s := range guideSteps {
		if s.page == "" {
			followGuide(t, dir, s.code, s.want)
		}
		for _, b := range blocks {
			if s.runs(b) {
				followGuide(t, dir, strings.NewReplacer(changes...).Replace(b.Code), s.want)
			}
		}
	}
}

// followGuide runs the commands of a step, and answers a question with yes.
func followGuide(t *testing.T, dir, commands, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	began, pattern, out := time.Now(), regexp.MustCompile(want), []byte(nil)
	run := func(script string) (isWanted bool, err error) {
		cmd := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", script)
		cmd.Dir, cmd.Stdin, cmd.WaitDelay = dir, strings.NewReader("y\n"), time.Second
		cmd.Env = slices.Concat(os.Environ(), imageVariables, []string{"MOSQUITTO=" + *mosquittoImage})
		out, err = cmd.CombinedOutput()
		return err == nil && pattern.Match(out), err
	}
	commands = strings.TrimSpace(commands)
	isWanted, err := run(commands)
	switch last := commands[strings.LastIndex(commands, "\n")+1:]; {
	case isWanted || err != nil:
	case strings.HasPrefix(last, "kubectl get "), strings.HasPrefix(last, "kubectl presence check -n "):
		err = poll(ctx, "the output "+want, 3*time.Minute, func() (bool, error) { return run(last) })
	default:
		err = fmt.Errorf("the output doesn't match %s", want)
	}
	t.Logf("%s$ %s\n%s", formatSeconds(time.Since(began)), commands, out)
	if err != nil {
		t.Error(err)
	}
}
