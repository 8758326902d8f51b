package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// codeBlocks returns the code blocks of a page that are in the given language. If heading isn't empty, it
// returns only those in the section with this heading.
func codeBlocks(t *testing.T, page, heading, language string) []string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	section := string(text)
	if heading != "" {
		_, after, found := strings.Cut(section, "\n## "+heading+"\n")
		if !found {
			t.Fatalf("%s has no section %q", page, heading)
		}
		section, _, _ = strings.Cut(after, "\n## ")
	}
	var all []string
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		all = append(all, strings.TrimSpace(block[1]))
	}
	return all
}

// firstPresenceManifest returns the first Presence on a page.
func firstPresenceManifest(t *testing.T, page string) string {
	t.Helper()
	all := codeBlocks(t, page, "", "yaml")
	i := slices.IndexFunc(all, func(block string) bool { return strings.Contains(block, "kind: Presence") })
	if i < 0 {
		t.Fatalf("%s has no Presence", page)
	}
	return all[i]
}

// createPresenceFromPage creates the first Presence on a page. It only changes the name, the namespace and the selector.
func (s *testService) createPresenceFromPage(t *testing.T, page string) {
	t.Helper()
	s.createPresenceFromManifest(t, firstPresenceManifest(t, page))
}

// createPresenceFromManifest creates a Presence with the name, the namespace and the selector of this service.
func (s *testService) createPresenceFromManifest(t *testing.T, manifest string) {
	t.Helper()
	var p unstructured.Unstructured
	if err := yaml.Unmarshal([]byte(manifest), &p); err != nil {
		t.Fatal(err)
	}
	p.SetName(s.Name)
	p.SetNamespace(s.Namespace)
	if err := unstructured.SetNestedStringMap(p.Object, map[string]string{"app": s.Name}, "spec", "servers", "selector", "matchLabels"); err != nil {
		t.Fatal(err)
	}
	if err := s.api.Create(t.Context(), &p); err != nil {
		t.Fatal(err)
	}
}

// hangRecoveryLimit is how soon the clients of a hung pod must have answers again, with the default settings.
const hangRecoveryLimit = 7 * time.Second

// TestReadme protects a running Deployment of WebSocket servers with the exact commands of the README, and another
// one with the Presence of docs/services.md. To test the webhook, add the flag -set endpointSlices.admission=Webhook.
func TestReadme(t *testing.T) {
	env := requireCluster(t)
	requireServiceImage(t)
	env.requireFaultInjector(t)
	env.isSmallProfile = true
	t.Cleanup(func() { env.spawner.Close() })
	if _, err := env.runCommand(t.Context(), "", env.helm, "status", releaseName, "--namespace", rollcallNamespace); err == nil {
		t.Fatalf("Rollcall is installed, but this test installs it. Run: helm uninstall %s -n %s", releaseName, rollcallNamespace)
	}
	var both []*testService
	for _, ns := range []string{"shop", "shop-guide"} {
		env.createNamespace(t, ns)
		both = append(both, env.deployService(t, workload{Namespace: ns, Name: "web", Protocol: service.WebSocket, Probes: fastReadinessProbe}))
	}
	t.Cleanup(func() {
		if !*keepOnFailure || !t.Failed() {
			env.uninstallChart(t)
		}
	})
	text := both[0].protectThenHang(t, "The README's two commands protect", func() { env.runReadmeCommands(t) })
	publishResults(t, "readme", text, text)
	t.Run("guide", func(t *testing.T) {
		t.Log(both[1].protectThenHang(t, "The guide's Presence protects", func() { both[1].createPresenceFromPage(t, filepath.Join(env.repoRoot, "docs", "services.md")) }))
	})
}

// runReadmeCommands runs the commands of the README. It adds the values of the flags -image and -set to helm's.
func (env *testEnv) runReadmeCommands(t *testing.T) {
	t.Helper()
	page, workDir := filepath.Join(env.repoRoot, "README.md"), t.TempDir()
	if err := os.Symlink(filepath.Join(env.repoRoot, "charts"), filepath.Join(workDir, "charts")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(workDir, "web.yaml"), []byte(firstPresenceManifest(t, page)), 0o600); err != nil {
		t.Fatal(err)
	}
	var commands []string
	for _, heading := range []string{"Install", "Protect a Service"} {
		for _, block := range codeBlocks(t, page, heading, "sh") {
			commands = append(commands, strings.Split(strings.ReplaceAll(block, "\\\n", ""), "\n")...)
		}
	}
	if len(commands) != 2 || !strings.HasPrefix(commands[0], "helm install ") {
		t.Fatalf("the README has the commands %q, want helm install and one more", commands)
	}
	for _, word := range helmArgsFromFlags(t) {
		commands[0] += " " + shellQuote(word)
	}
	for _, command := range commands {
		out, err := env.runCommand(t.Context(), "", "/bin/sh", "-ec", `cd "$1" && `+command, "sh", workDir)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("$ %s\n%s", command, out)
	}
}

// protectThenHang calls protect while clients use the service. No pod may restart or change, and no connection may end.
// Then a pod hangs, and its clients must get answers from other pods. It returns the results as a text that begins
// with subject.
func (s *testService) protectThenHang(t *testing.T, subject string, protect func()) string {
	t.Helper()
	s.waitForPodsReady(t)
	s.replaceClients(t, serviceClients, 0, s)
	before, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer s.saveArtifactsOnFailure(t, s.Namespace)
	minEndpoints, began := s.watchMinReadyEndpoints(t), time.Now()
	protect()
	s.waitUntilProtected(t)
	took := time.Since(began)
	s.waitUntilClientsStable(t, serviceClients, baselineStableDuration)
	s.expectClosedOnlyTo(t)

	victim, clientIDs := s.chooseVictim(t)
	s.signalPod(t, victim, "STOP")
	defer s.signalPod(t, victim, "CONT")
	answered := s.waitForClientRecovery(t, victim, clientIDs, time.Now())
	if answered > hangRecoveryLimit {
		t.Errorf("the clients of the hung pod had answers again after %s, want at most %s", formatSeconds(answered), hangRecoveryLimit)
	}
	shown, err := s.runCommand(t.Context(), "", s.kubectl, "get", "presences,failovers", "-A")
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("$ kubectl get presences,failovers -A\n%s", shown)
	s.expectClosedOnlyTo(t, victim.Name, "") // A client may reconnect to the victim before kube-proxy knows, and gets no answer there.
	s.expectPodsUnchanged(t, before)
	lowest := minEndpoints()
	if lowest < len(before)-1 {
		t.Errorf("the Service had only %d endpoints at some moment, want at least %d", lowest, len(before)-1)
	}
	if err := s.deletePods(t.Context(), s.clientsPodName()); err != nil {
		t.Error(err)
	}
	return fmt.Sprintf("%s a running Deployment of WebSocket servers within %s, without a restart. Then a pod hung, and its %d clients had answers from other pods after %s. "+
		"The Service always had at least %d endpoints.\n", subject, formatSeconds(took), len(clientIDs), formatSeconds(answered), lowest)
}

// expectClosedOnlyTo checks that no connections have ended, except to the given pods.
func (s *testService) expectClosedOnlyTo(t *testing.T, pods ...string) {
	t.Helper()
	all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	for pod, n := range brokenConnectionsByPod(all) {
		if !slices.Contains(pods, pod) {
			t.Errorf("%d connections to the healthy pod %q were closed", n, pod)
		}
	}
}

// expectPodsUnchanged checks that no pod was replaced or restarted, and that none has got a label or a readiness gate.
func (s *testService) expectPodsUnchanged(t *testing.T, before []corev1.Pod) {
	t.Helper()
	describe := func(pods []corev1.Pod) (lines []string) {
		for i := range pods {
			p := &pods[i]
			lines = append(lines, fmt.Sprintf("%s (%s): %d restarts, labels %v, gates %v", p.Name, p.UID, restartCount(p), p.Labels, p.Spec.ReadinessGates))
		}
		return lines
	}
	now, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, want := describe(now), describe(before); !slices.Equal(got, want) {
		t.Errorf("the pods are\n%s\nbut were\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// waitUntilProtected waits until Rollcall would move the clients of a pod that hangs.
func (s *testService) waitUntilProtected(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "Rollcall to protect "+s.Name, readyTimeout, func() (bool, error) {
		if err := s.checkPodsInService(t.Context()); err != nil {
			return false, err
		}
		p, err := s.getPresence(t.Context())
		if err != nil {
			return false, err
		}
		c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionDiverted)
		return c != nil && c.Status == metav1.ConditionTrue && p.Status.Reason == "", fmt.Errorf("the Presence says %s, %+v", p.Status.Reason, c)
	}); err != nil {
		t.Fatal(err)
	}
}

// waitForClientRecovery waits until Rollcall moves the given clients of a hung pod, and most of them have
// answers again. It returns how long after the fault that was.
func (s *testService) waitForClientRecovery(t *testing.T, victim *corev1.Pod, clientIDs []int, hungAt time.Time) (took time.Duration) {
	t.Helper()
	moving := false
	if err := poll(t.Context(), "the clients of "+victim.Name+" to have answers again", time.Minute, func() (bool, error) {
		if !moving { // Clients that haven't noticed the fault yet would count as answered.
			var list v1alpha1.FailoverList
			err := s.api.List(t.Context(), &list, client.InNamespace(s.Namespace))
			moving = slices.ContainsFunc(list.Items, func(f v1alpha1.Failover) bool { return f.Spec.Server == victim.Name })
			return false, err
		}
		all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
		if err != nil {
			return false, err
		}
		var ok bool
		took, ok = service.TimeToRecover(clientsWithIDs(all, clientIDs), victim.Name, requiredRecoveredShare, hungAt, time.Now())
		return ok, nil
	}); err != nil {
		t.Fatal(err)
	}
	return took
}
