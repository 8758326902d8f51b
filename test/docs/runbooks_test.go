package docs_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/docs"
)

// notRun is all code in the runbooks that has several words, and that no test runs.
var notRun = []string{
	// Messages, and the name of the plugin.
	"Etcd doesn't answer", "now the leader", "Rollcall is paused", "database space exceeded", "permission denied", "wal: crc mismatch",
	"the etcd endpoints belong to different clusters", "Client can only watch, and won't come online", "kubectl presence",
}

var (
	// anyCodePattern matches fenced and inline code, whatever it begins with.
	anyCodePattern = regexp.MustCompile("(?s)```[^\n]*\n(.*?)```|`([^`]+)`")
	// otherCodePattern matches the other ways to show a command in Markdown.
	otherCodePattern = regexp.MustCompile(`(?m)~~~|<pre|<code|^(\t| {4,})\S|\b(kubectl|helm|etcdctl|crictl) `)
)

// untestedCode returns the code of a runbook that its commands leave out.
func untestedCode(p docs.CommandPage, text string, blocks []docs.CodeBlock) (untested []string) {
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	tested := append(slices.Clone(notRun), words(docs.PauseOnNode(blocks)))
	for _, b := range blocks {
		isCalled := func(commands string) bool { return strings.HasPrefix(commands, b.Code) }
		if b.Page == p.Path && (len(p.Commands([]docs.CodeBlock{b})) > 0 || slices.ContainsFunc(p.Commands(blocks), isCalled)) {
			tested = append(tested, words(b.Code))
		}
	}
	for _, m := range anyCodePattern.FindAllStringSubmatch(text, -1) {
		code := words(m[1] + m[2])
		if isName := m[2] != "" && !strings.Contains(code, " "); !isName && !slices.Contains(tested, code) {
			untested = append(untested, code)
		}
	}
	return append(untested, otherCodePattern.FindAllString(anyCodePattern.ReplaceAllString(text, ""), -1)...)
}

func TestNoCommandOfARunbookEscapesTheTests(t *testing.T) {
	files, err := filepath.Glob(repoRoot + "/docs/runbooks/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no runbooks (error: %v)", err)
	}
	blocks, runbooks := readCodeBlocks(t), docs.Runbooks()
	for _, file := range files {
		path := strings.TrimPrefix(file, repoRoot+"/")
		i := slices.IndexFunc(runbooks, func(p docs.CommandPage) bool { return p.Path == path })
		if i < 0 {
			t.Errorf("add %s to CommandPages", path)
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, code := range untestedCode(runbooks[i], string(text), blocks) {
			t.Errorf("%s: no test runs %q. Write it so that Commands returns it, or add it to notRun", path, code)
		}
	}
}

func TestUntestedCodeIsFound(t *testing.T) {
	for _, text := range []string{
		"Run `curl localhost`.", "Run `kubectl presence why`.", "Run kubectl get pods.", "```sh\nreboot\n```",
		"```console\nkubectl get pods\n```", "~~~\nreboot\n~~~", "Run:\n\n    reboot",
	} {
		if len(untestedCode(docs.CommandPage{}, text, nil)) == 0 {
			t.Errorf("%q escapes", text)
		}
	}
}

// withoutNodes prepares a shell for pods that don't run. The API server still checks the pod and the container of
// logs and exec. Then a log is empty, and exec ends with the error below. The plugin needs running pods.
const withoutNodes = `set -o pipefail
grep() { cat; }
kubectl() {
  [ "$1" != presence ] || return 0
  local out
  out=$(command kubectl "$@" 2>&1) || [[ $1 = exec && $out = *"does not have a host assigned"* ]] || { echo "$out" >&2; return 1; }
  echo "$out" >&2
}
`

// TestRunbooks and TestDocs in test/e2e run the same commands with running pods.
func TestRunbooksFindTheirObjectsInBothProfiles(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a kube-apiserver")
	}
	for _, profile := range []string{"small", "full"} {
		t.Run(profile, func(t *testing.T) {
			t.Parallel()
			runShell, blocks := shellWithProfile(t, profile), readCodeBlocks(t)
			for _, p := range docs.Runbooks() {
				if profile == "small" {
					p = p.InSmallProfile()
				}
				for _, commands := range p.Commands(blocks) {
					if out := runShell(withoutNodes+commands, ""); strings.Contains(out, docs.NothingFound) {
						t.Errorf("%s:\n%s%s", p.Path, commands, out)
					}
				}
			}
		})
	}
}

// shellWithProfile starts an API server of its own, because the profiles use the same names.
func shellWithProfile(t *testing.T, profile string) func(commands, input string) string {
	t.Helper()
	h, err := helm.Find()
	if err != nil {
		t.Skip(err)
	}
	manifest, err := h.Template(t.Context(), "--no-hooks", "--set", "profile="+profile)
	if err != nil {
		t.Fatal(err)
	}
	cp, err := controlplane.Start(t.Context(), controlplane.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cp.Stop(); err != nil {
			t.Error(err)
		}
	})
	runShell := shellFor(t, cp)
	const apply = "kubectl apply --server-side -n rollcall-system -f -"
	runShell("kubectl create namespace rollcall-system; "+apply+"; kubectl wait --for=condition=Established crd --all", manifest)
	runShell(apply, firstPods(t, manifest)+docs.RunbookManifests+builtinPresences)
	return runShell
}

// firstPods returns one pod of each workload in a manifest, because no controller manager creates them.
func firstPods(t *testing.T, manifest string) string {
	t.Helper()
	var pods strings.Builder
	for document := range strings.SplitSeq(manifest, "\n---\n") {
		if !regexp.MustCompile(`(?m)^kind: (StatefulSet|Deployment|DaemonSet)$`).MatchString(document) {
			continue
		}
		var workload appsv1.StatefulSet // The other kinds have their template in the same place.
		if err := yaml.Unmarshal([]byte(document), &workload); err != nil {
			t.Fatal(err)
		}
		pod := corev1.Pod{APIVersion: "v1", Kind: "Pod", ObjectMeta: workload.Spec.Template.ObjectMeta, Spec: workload.Spec.Template.Spec}
		pod.Name = workload.Name + "-0"
		for _, claim := range workload.Spec.VolumeClaimTemplates {
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim.Name})
		}
		text, err := json.Marshal(pod)
		if err != nil {
			t.Fatal(err)
		}
		pods.WriteString("---\n" + string(text) + "\n---\n")
	}
	return pods.String()
}
