package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// postAdoptWatchDuration is how long the test watches the clients after `kubectl presence adopt`.
const postAdoptWatchDuration = 5 * time.Second

// testAdoptUnderLoad runs `kubectl presence adopt` for a Service while clients use it. The clients must not notice.
func (env *testEnv) testAdoptUnderLoad(t *testing.T) {
	const name = "adopt"
	env.createNamespace(t, "shop-"+name)
	s := env.deployService(t, workload{Namespace: "shop-" + name, Name: name, Protocol: service.HTTP, Probes: fastReadinessProbe})
	s.waitForPodsReady(t)
	unlock := env.lockFaults(t)
	env.replaceClients(t, baselineClients, 0, s)
	unlock()
	s.waitUntilClientsStable(t, baselineClients, baselineStableDuration)
	unlock = env.lockFaults(t)
	defer unlock()
	before, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	old, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	minEndpoints := s.watchMinReadyEndpoints(t)
	began := time.Now()
	if _, err := env.runCommand(t.Context(), "", filepath.Join(env.repoRoot, "bin", "kubectl-presence"), "adopt", s.Name, "--namespace", s.Namespace, "--yes"); err != nil {
		t.Fatalf("kubectl presence adopt failed (hack/e2e builds this plugin): %v", err)
	}
	took := time.Since(began)
	if err := sleep(t.Context(), postAdoptWatchDuration); err != nil {
		t.Fatal(err)
	}
	lowest := minEndpoints()
	after, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	impact := impactBetween(before, after)
	if impact.FailedRequests > 0 || impact.ClosedConnections > 0 || impact.Answers == 0 || lowest == 0 {
		t.Errorf("the lowest number of endpoints was %d, and the clients had %+v", lowest, impact)
	}
	s.expectAdopted(t, old)
	failed := ""
	if t.Failed() {
		failed = " **FAILED**"
	}
	publishResults(t, name, fmt.Sprintf("`kubectl presence adopt` of a Deployment with three pods and %d HTTP clients took %s. Until %s later, the clients had %d answers, %d failures "+
		"and %d closed connections. There were always at least %d endpoints, and no pod was replaced.%s\n", baselineClients, formatSeconds(took), postAdoptWatchDuration, impact.Answers, impact.FailedRequests, impact.ClosedConnections, lowest, failed), "")
}

// expectAdopted checks that the Service and its pods have the label rollcall.dev/accepting, and that no pod was
// replaced or restarted.
func (s *testService) expectAdopted(t *testing.T, old []corev1.Pod) {
	t.Helper()
	svc, err := s.kube.CoreV1().Services(s.Namespace).Get(t.Context(), s.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if svc.Spec.Selector[v1alpha1.AcceptingLabel] != "true" {
		t.Errorf("the Service has the selector %v, want the label rollcall.dev/accepting in it", svc.Spec.Selector)
	}
	pods, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range pods {
		p := &pods[i]
		had := slices.ContainsFunc(old, func(o corev1.Pod) bool { return o.UID == p.UID && restartCount(&o) == restartCount(p) })
		if !had || len(pods) != len(old) || p.Labels[v1alpha1.AcceptingLabel] != "true" {
			t.Errorf("pod %s is new, was restarted, or has the wrong label rollcall.dev/accepting: %q", p.Name, p.Labels[v1alpha1.AcceptingLabel])
		}
	}
}

// watchMinReadyEndpoints watches the endpoints of a Service. The function that it returns ends the
// watch, and returns the lowest number of ready endpoints that there was at any moment.
func (s *testService) watchMinReadyEndpoints(t *testing.T) (minEndpoints func() int) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	events, err := s.api.Watch(ctx, &discoveryv1.EndpointSliceList{}, client.InNamespace(s.Namespace), client.MatchingLabels{discoveryv1.LabelServiceName: s.Name})
	if err != nil {
		t.Fatal(err)
	}
	result := make(chan int, 1)
	go func() {
		ready, lowest := map[string]int{}, -1
		for e := range events.ResultChan() {
			slice, ok := e.Object.(*discoveryv1.EndpointSlice)
			if !ok {
				continue
			}
			ready[slice.Name] = countReadyEndpoints(slice)
			if e.Type == watch.Deleted {
				delete(ready, slice.Name)
			}
			total := 0
			for _, n := range ready {
				total += n
			}
			if lowest < 0 || total < lowest {
				lowest = total
			}
		}
		result <- lowest
	}()
	return func() int {
		stop()
		return max(0, <-result) // The result is -1 if the Service never had an EndpointSlice.
	}
}

// countReadyEndpoints counts the endpoints that get new connections.
func countReadyEndpoints(s *discoveryv1.EndpointSlice) int {
	n := 0
	for _, e := range s.Endpoints {
		if e.Conditions.Ready == nil || *e.Conditions.Ready {
			n++
		}
	}
	return n
}

// TestAdopt runs `kubectl presence adopt` on a running Deployment, and applies its manifests again. The Services must
// keep their endpoints. It installs only Rollcall's CRDs, and needs the kubectl plugin.
func TestAdopt(t *testing.T) {
	env := requireCluster(t)
	requireServiceImage(t)
	if _, err := env.runCommand(t.Context(), "", env.kubectl, "apply", "--server-side", "-f", filepath.Join(env.repoRoot, "config", "crd", "bases")); err != nil {
		t.Fatal(err)
	}
	env.createNamespace(t, "shop")
	api := workload{Namespace: "shop", Name: "web", Protocol: service.HTTP, Probes: fastReadinessProbe}
	s := &testService{testEnv: env, workload: api}
	deploy := func(flags ...string) {
		t.Helper()
		text, err := api.manifest(*serviceImage)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := env.runCommand(t.Context(), text, env.kubectl, append([]string{"apply", "-f", "-"}, flags...)...); err != nil {
			t.Fatal(err)
		}
		if err := sleep(t.Context(), postAdoptWatchDuration); err != nil {
			t.Fatal(err)
		}
	}
	deploy()
	if err := env.applyManifest(t.Context(), "apiVersion: v1\nkind: Service\nmetadata: {name: web-pods, namespace: shop}\nspec: {clusterIP: None, selector: {app: web}, ports: [{port: 8080}]}\n"); err != nil {
		t.Fatal(err)
	}
	pods := &testService{testEnv: env, workload: workload{Namespace: "shop", Name: "web-pods"}}
	err := poll(t.Context(), "the pods to be ready", 5*time.Minute, func() (bool, error) {
		var d appsv1.Deployment
		err := env.api.Get(t.Context(), client.ObjectKey{Namespace: "shop", Name: "web"}, &d)
		return d.Status.ReadyReplicas == 3, err
	})
	if err != nil {
		t.Fatal(err)
	}
	old, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	minEndpoints, minHeadlessEndpoints := s.watchMinReadyEndpoints(t), pods.watchMinReadyEndpoints(t)
	s.createPresenceFromPage(t, filepath.Join(env.repoRoot, "docs", "services.md"))
	for _, name := range []string{"web", "web-pods"} {
		out, err := env.runCommand(t.Context(), "y\n", filepath.Join(env.repoRoot, "bin", "kubectl-presence"), "adopt", name, "-n", "shop")
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("$ kubectl presence adopt %s -n shop\n%s", name, out)
	}
	s.expectAdopted(t, old)
	deploy() // Applying the old manifests again must not undo the changes.
	s.expectAdopted(t, old)
	deploy("--server-side", "--force-conflicts") // This resets the selector of the Service, but not the labels of pods.
	api.Accepting = true
	deploy("--server-side", "--force-conflicts")
	s.expectAdopted(t, old)
	if lowest, lowestHeadless := minEndpoints(), minHeadlessEndpoints(); lowest < 3 || lowestHeadless < 3 {
		t.Errorf("the lowest numbers of endpoints were %d, and %d for the headless Service; want 3", lowest, lowestHeadless)
	}
}
