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

// adoptedFor is how long the test watches the clients after `kubectl presence adopt`.
const adoptedFor = 5 * time.Second

// adopted runs `kubectl presence adopt` for a Service while clients use it. The clients must not notice.
func (w *world) adopted(t *testing.T) {
	const name = "adopt"
	w.space(t, "shop-"+name)
	s := w.deploy(t, workload{Namespace: "shop-" + name, Name: name, Speech: service.HTTP, Probes: soonNotReady})
	s.await(t)
	over := w.turns(t)
	w.fresh(t, plainClients, 0, s)
	over()
	s.calm(t, plainClients, plainCalm)
	over = w.turns(t)
	defer over()
	before, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	old, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	fewest := s.watchEndpoints(t)
	began := time.Now()
	if _, err := w.run(t.Context(), "", filepath.Join(w.root, "bin", "kubectl-presence"), "adopt", s.Name, "--namespace", s.Namespace, "--yes"); err != nil {
		t.Fatalf("kubectl presence adopt failed (hack/e2e builds this plugin): %v", err)
	}
	took := time.Since(began)
	if err := pause(t.Context(), adoptedFor); err != nil {
		t.Fatal(err)
	}
	few := fewest()
	after, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	cost := tollOf(before, after)
	if cost.Failed > 0 || cost.Ended > 0 || cost.Answered == 0 || few == 0 {
		t.Errorf("the lowest number of endpoints was %d, and the clients had %+v", few, cost)
	}
	s.follows(t, old)
	failed := ""
	if t.Failed() {
		failed = " **FAILED**"
	}
	publish(t, name, fmt.Sprintf("`kubectl presence adopt` of a Deployment with three pods and %d HTTP clients took %s. Until %s later, the clients had %d answers, %d failures "+
		"and %d closed connections. There were always at least %d endpoints, and no pod was replaced.%s\n", plainClients, seconds(took), adoptedFor, cost.Answered, cost.Failed, cost.Ended, few, failed), "")
}

// follows checks that the Service and its pods have the label rollcall.dev/accepting, and that no pod was
// replaced or restarted.
func (s *served) follows(t *testing.T, old []corev1.Pod) {
	t.Helper()
	v, err := s.kube.CoreV1().Services(s.Namespace).Get(t.Context(), s.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if v.Spec.Selector[v1alpha1.AcceptingLabel] != "true" {
		t.Errorf("the Service has the selector %v, want the label rollcall.dev/accepting in it", v.Spec.Selector)
	}
	pods, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range pods {
		p := &pods[i]
		had := slices.ContainsFunc(old, func(o corev1.Pod) bool { return o.UID == p.UID && restarts(&o) == restarts(p) })
		if !had || len(pods) != len(old) || p.Labels[v1alpha1.AcceptingLabel] != "true" {
			t.Errorf("pod %s is new, was restarted, or has the wrong label rollcall.dev/accepting: %q", p.Name, p.Labels[v1alpha1.AcceptingLabel])
		}
	}
}

// watchEndpoints watches the endpoints of a Service. The function that it returns ends the
// watch, and returns the lowest number of ready endpoints that there was at any moment.
func (s *served) watchEndpoints(t *testing.T) (fewest func() int) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	events, err := s.api.Watch(ctx, &discoveryv1.EndpointSliceList{}, client.InNamespace(s.Namespace), client.MatchingLabels{discoveryv1.LabelServiceName: s.Name})
	if err != nil {
		t.Fatal(err)
	}
	told := make(chan int, 1)
	go func() {
		ready, few := map[string]int{}, -1
		for e := range events.ResultChan() {
			slice, ok := e.Object.(*discoveryv1.EndpointSlice)
			if !ok {
				continue
			}
			ready[slice.Name] = readyEndpoints(slice)
			if e.Type == watch.Deleted {
				delete(ready, slice.Name)
			}
			total := 0
			for _, n := range ready {
				total += n
			}
			if few < 0 || total < few {
				few = total
			}
		}
		told <- few
	}()
	return func() int {
		stop()
		return max(0, <-told) // It is -1 if the Service never had an EndpointSlice.
	}
}

// readyEndpoints counts the endpoints that get new connections.
func readyEndpoints(s *discoveryv1.EndpointSlice) int {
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
	w := givenCluster(t)
	needService(t)
	if _, err := w.run(t.Context(), "", w.kubectl, "apply", "--server-side", "-f", filepath.Join(w.root, "config", "crd", "bases")); err != nil {
		t.Fatal(err)
	}
	w.space(t, "shop")
	api := workload{Namespace: "shop", Name: "web", Speech: service.HTTP, Probes: soonNotReady}
	s := &served{world: w, workload: api}
	deploy := func(flags ...string) {
		t.Helper()
		text, err := api.manifest(*serviceImage)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.run(t.Context(), text, w.kubectl, append([]string{"apply", "-f", "-"}, flags...)...); err != nil {
			t.Fatal(err)
		}
		if err := pause(t.Context(), adoptedFor); err != nil {
			t.Fatal(err)
		}
	}
	deploy()
	if err := w.apply(t.Context(), "apiVersion: v1\nkind: Service\nmetadata: {name: web-pods, namespace: shop}\nspec: {clusterIP: None, selector: {app: web}, ports: [{port: 8080}]}\n"); err != nil {
		t.Fatal(err)
	}
	pods := &served{world: w, workload: workload{Namespace: "shop", Name: "web-pods"}}
	err := poll(t.Context(), "the pods to be ready", 5*time.Minute, func() (bool, error) {
		var d appsv1.Deployment
		err := w.api.Get(t.Context(), client.ObjectKey{Namespace: "shop", Name: "web"}, &d)
		return d.Status.ReadyReplicas == 3, err
	})
	if err != nil {
		t.Fatal(err)
	}
	old, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	fewest, fewestPods := s.watchEndpoints(t), pods.watchEndpoints(t)
	s.protectAs(t, filepath.Join(w.root, "docs", "services.md"))
	for _, name := range []string{"web", "web-pods"} {
		said, err := w.run(t.Context(), "y\n", filepath.Join(w.root, "bin", "kubectl-presence"), "adopt", name, "-n", "shop")
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("$ kubectl presence adopt %s -n shop\n%s", name, said)
	}
	s.follows(t, old)
	deploy() // Applying the old manifests again must not undo the changes.
	s.follows(t, old)
	deploy("--server-side", "--force-conflicts") // This resets the selector of the Service, but not the labels of pods.
	api.Accepting = true
	deploy("--server-side", "--force-conflicts")
	s.follows(t, old)
	if few, fewPods := fewest(), fewestPods(); few < 3 || fewPods < 3 {
		t.Errorf("the lowest numbers of endpoints were %d, and %d for the headless Service; want 3", few, fewPods)
	}
}
