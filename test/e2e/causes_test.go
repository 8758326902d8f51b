package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// outageOnsetDuration is how long no other fault begins after the outage of the dependency has begun.
// Rollcall assumes a common cause if pods of several Presences stall together on one node, so the tests take
// turns.
const outageOnsetDuration = 15 * time.Second

// TestCauses tests that Rollcall distinguishes unrelated failures from failures with a common cause.
func TestCauses(t *testing.T) {
	env := requireCluster(t)
	requireServiceImage(t)
	env.requireFaultInjector(t)
	env.isSmallProfile = true
	env.installChart(t, "--set", "profile=small")
	var all sync.WaitGroup
	for name, test := range map[string]func(*testing.T){"unrelated": env.testUnrelatedFailures, "deleted": env.testHangDuringDeletion, "shared": env.testSharedDependency} {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}

// testSharedDependency lets six pods lose a dependency. Rollcall has replaced their liveness probe, and must leave them alone.
// To compare, six other pods keep their liveness probe.
func (env *testEnv) testSharedDependency(t *testing.T) {
	const ns = "shop-shared"
	env.createNamespace(t, ns)
	store := env.deployService(t, workload{Namespace: ns, Name: "store", Pods: 1, Protocol: service.HTTP})
	store.waitForPodsReady(t)
	services := map[string]*testService{}
	for _, name := range []string{"rollcall", "kubernetes"} {
		services[name] = env.deployService(t, workload{
			Namespace: ns, Name: name, Pods: 6, Protocol: service.HTTP, DependencyAddress: "store:8080", Accepting: true,
			Probes: "livenessProbe: {httpGet: {path: /healthz, port: app}}",
		})
	}
	protected, unprotected := services["rollcall"], services["kubernetes"]
	protected.createPresence(t)
	adopt := func(commands string) {
		t.Helper()
		env.runDocCommands(t, "", strings.ReplaceAll(commands, "adopt web -n shop", "adopt "+protected.Name+" --yes -n "+ns))
	}
	adopt(codeBlocks(t, filepath.Join(env.repoRoot, "docs", "liveness-probes.md"), "", "sh")[0])
	if err := protected.waitUntilHealthy(t.Context()); err != nil {
		t.Fatal(err)
	}
	unprotected.waitForPodsReady(t)
	env.replaceClients(t, serviceClients/2, 0, protected, unprotected)
	before, err := protected.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	pods, err := store.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	unlock := env.lockFaults(t)
	store.signalPod(t, &pods[0], "STOP")
	resume := sync.OnceFunc(func() { store.signalPod(t, &pods[0], "CONT") })
	t.Cleanup(resume)
	mustSleep(t, min(outageOnsetDuration, *dependencyOutageDuration))
	unlock()
	mustSleep(t, *dependencyOutageDuration-outageOnsetDuration)
	resume()
	resumedAt := time.Now()
	text := fmt.Sprintf("| six pods lose a dependency for %s | restarts | all of them serve again after |\n|---|---|---|\n", *dependencyOutageDuration)
	took := env.waitUntilServing(t, resumedAt, protected, unprotected)
	for i, s := range []*testService{protected, unprotected} {
		n, err := s.totalRestarts(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		text += fmt.Sprintf("| %s | %d | %s |\n", []string{"Rollcall", "`httpGet` liveness"}[i], n, formatSeconds(took[i]))
		if s == protected && (n > 0 || took[i] > 10*time.Second) {
			t.Errorf("containers restarted %d times, and the pods served after %s, want 0 and at most 10s", n, formatSeconds(took[i]))
		}
	}
	after, err := protected.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range after {
		if !slices.ContainsFunc(before, func(p corev1.Pod) bool { return p.UID == after[i].UID }) {
			t.Errorf("pod %s was replaced", after[i].Name)
		}
	}
	var list v1alpha1.FailoverList
	if err := env.api.List(t.Context(), &list, client.InNamespace(ns)); err != nil || len(list.Items) > 0 {
		t.Errorf("there are %d Failovers, want none (%v)", len(list.Items), err)
	}
	publishResults(t, "shared", text, text)
	adopt("kubectl presence adopt web -n shop --undo")
}

// waitUntilServing waits until all pods of the services are Ready and all clients have answers again. It returns how
// long each service took.
func (env *testEnv) waitUntilServing(t *testing.T, from time.Time, services ...*testService) []time.Duration {
	t.Helper()
	ready, durations := make([]time.Duration, len(services)), make([]time.Duration, len(services))
	if err := poll(t.Context(), "all pods to serve again", 15*time.Minute, func() (bool, error) {
		for i, s := range services {
			if durations[i] > 0 {
				continue
			}
			if err := s.checkPodsInService(t.Context()); err != nil {
				ready[i] = 0
				continue
			}
			if ready[i] == 0 {
				ready[i] = time.Since(from)
			}
			all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
			if err != nil {
				return false, err
			}
			if answered, ok := service.TimeUntilAnswersResume(all, 1, from, time.Now()); ok {
				durations[i] = max(ready[i], answered)
			}
		}
		return !slices.Contains(durations, 0), fmt.Errorf("they took %v, and 0s means not yet", durations)
	}); err != nil {
		t.Fatal(err)
	}
	return durations
}

// testHangDuringDeletion makes a pod hang while Kubernetes deletes it, with a grace period of an hour. Its clients must get
// answers from other pods.
func (env *testEnv) testHangDuringDeletion(t *testing.T) {
	env.createNamespace(t, "shop-deleted")
	s := env.deployService(t, workload{Namespace: "shop-deleted", Name: "web", Protocol: service.WebSocket, Probes: fastReadinessProbe})
	s.createPresence(t)
	env.replaceClients(t, serviceClients, 0, s)
	defer env.lockFaults(t)()
	victim, clientIDs := s.chooseVictim(t)
	hungAt := time.Now()
	s.signalPod(t, victim, "STOP") // Suspend the pod first, or its deletion would end it at once.
	t.Cleanup(func() { s.signalPod(t, victim, "CONT") })
	if err := env.kube.CoreV1().Pods(s.Namespace).Delete(t.Context(), victim.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(3600))}); err != nil {
		t.Fatal(err)
	}
	t.Logf("the %d clients of a hung pod that is being deleted had answers again after %s", len(clientIDs), formatSeconds(s.waitForClientRecovery(t, victim, clientIDs, hungAt)))
}

// testUnrelatedFailures makes two of five pods hang, one long after the other. The first one isn't repaired. The clients
// of both must get answers from other pods.
func (env *testEnv) testUnrelatedFailures(t *testing.T) {
	env.createNamespace(t, "shop-unrelated")
	s := env.deployService(t, workload{Namespace: "shop-unrelated", Name: "web", Pods: 5, Protocol: service.WebSocket, Probes: fastReadinessProbe})
	s.createPresence(t)
	env.replaceClients(t, serviceClients, 0, s)
	text := ""
	for i := range 2 {
		if i > 0 {
			if err := sleep(t.Context(), *unrelatedFailureGap); err != nil {
				t.Fatal(err)
			}
		}
		unlock := env.lockFaults(t)
		victim, clientIDs := s.chooseVictim(t)
		hungAt := time.Now()
		s.signalPod(t, victim, "STOP")
		t.Cleanup(func() { s.signalPod(t, victim, "CONT") })
		took := s.waitForClientRecovery(t, victim, clientIDs, hungAt)
		unlock()
		text += fmt.Sprintf("| %s | %d | %s |\n", []string{"one pod of five", fmt.Sprintf("another one, %s later", *unrelatedFailureGap)}[i], len(clientIDs), formatSeconds(took))
	}
	text = "| what hangs | its clients | 90 % of them have answers again after |\n|---|---|---|\n" + text
	publishResults(t, "unrelated", text, text)
}
