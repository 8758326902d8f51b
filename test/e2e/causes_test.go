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

// onsetFor is how long no other fault begins after the outage of the dependency has begun. Pods of several Presences
// that stall together on one node have a common cause, so the tests take turns.
const onsetFor = 15 * time.Second

// TestCauses tests that Rollcall distinguishes unrelated failures from failures with a common cause.
func TestCauses(t *testing.T) {
	w := givenCluster(t)
	needService(t)
	w.needFaults(t)
	w.small = true
	w.installWith(t, "--set", "profile=small")
	var all sync.WaitGroup
	for name, test := range map[string]func(*testing.T){"unrelated": w.unrelated, "deleted": w.deleted, "shared": w.shared} {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}

// shared lets six pods lose a dependency. Rollcall has replaced their liveness probe, and must leave them alone.
// To compare, six other pods keep their liveness probe.
func (w *world) shared(t *testing.T) {
	const space = "shop-shared"
	w.space(t, space)
	store := w.deploy(t, workload{Namespace: space, Name: "store", Pods: 1, Speech: service.HTTP})
	store.await(t)
	both := map[string]*served{}
	for _, name := range []string{"rollcall", "kubernetes"} {
		both[name] = w.deploy(t, workload{
			Namespace: space, Name: name, Pods: 6, Speech: service.HTTP, Needs: "store:8080", Accepting: true,
			Probes: "livenessProbe: {httpGet: {path: /healthz, port: app}}",
		})
	}
	ours, plain := both["rollcall"], both["kubernetes"]
	ours.lookAfter(t)
	adopt := func(commands string) {
		t.Helper()
		w.types(t, "", strings.ReplaceAll(commands, "adopt web -n shop", "adopt "+ours.Name+" --yes -n "+space))
	}
	adopt(blocks(t, filepath.Join(w.root, "docs", "liveness-probes.md"), "", "sh")[0])
	if err := ours.allWell(t.Context()); err != nil {
		t.Fatal(err)
	}
	plain.await(t)
	w.fresh(t, serviceClients/2, 0, ours, plain)
	before, err := ours.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	pods, err := store.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	over := w.turns(t)
	store.signal(t, &pods[0], "STOP")
	resume := sync.OnceFunc(func() { store.signal(t, &pods[0], "CONT") })
	t.Cleanup(resume)
	wait(t, min(onsetFor, *outageFor))
	over()
	wait(t, *outageFor-onsetFor)
	resume()
	back := time.Now()
	text := fmt.Sprintf("| six pods lose a dependency for %s | restarts | all of them serve again after |\n|---|---|---|\n", *outageFor)
	took := w.serving(t, back, ours, plain)
	for i, s := range []*served{ours, plain} {
		n, err := s.restarts(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		text += fmt.Sprintf("| %s | %d | %s |\n", []string{"Rollcall", "`httpGet` liveness"}[i], n, seconds(took[i]))
		if s == ours && (n > 0 || took[i] > 10*time.Second) {
			t.Errorf("containers restarted %d times, and the pods served after %s, want 0 and at most 10s", n, seconds(took[i]))
		}
	}
	after, err := ours.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range after {
		if !slices.ContainsFunc(before, func(p corev1.Pod) bool { return p.UID == after[i].UID }) {
			t.Errorf("pod %s was replaced", after[i].Name)
		}
	}
	var list v1alpha1.FailoverList
	if err := w.api.List(t.Context(), &list, client.InNamespace(space)); err != nil || len(list.Items) > 0 {
		t.Errorf("there are %d Failovers, want none (%v)", len(list.Items), err)
	}
	publish(t, "shared", text, text)
	adopt("kubectl presence adopt web -n shop --undo")
}

// serving waits until all pods of the services are Ready and all clients have answers again. It returns how
// long each service took.
func (w *world) serving(t *testing.T, from time.Time, services ...*served) []time.Duration {
	t.Helper()
	ready, took := make([]time.Duration, len(services)), make([]time.Duration, len(services))
	if err := poll(t.Context(), "all pods to serve again", 15*time.Minute, func() (bool, error) {
		for i, s := range services {
			if took[i] > 0 {
				continue
			}
			if err := s.takesClients(t.Context()); err != nil {
				ready[i] = 0
				continue
			}
			if ready[i] == 0 {
				ready[i] = time.Since(from)
			}
			all, err := s.ask(t.Context(), s.crowd())
			if err != nil {
				return false, err
			}
			if answered, ok := service.TimeToAnswer(all, 1, from, time.Now()); ok {
				took[i] = max(ready[i], answered)
			}
		}
		return !slices.Contains(took, 0), fmt.Errorf("they took %v, and 0s means not yet", took)
	}); err != nil {
		t.Fatal(err)
	}
	return took
}

// deleted makes a pod hang while Kubernetes deletes it, with a grace period of an hour. Its clients must get
// answers from other pods.
func (w *world) deleted(t *testing.T) {
	w.space(t, "shop-deleted")
	s := w.deploy(t, workload{Namespace: "shop-deleted", Name: "web", Speech: service.WebSocket, Probes: soonNotReady})
	s.lookAfter(t)
	w.fresh(t, serviceClients, 0, s)
	defer w.turns(t)()
	victim, on := s.choose(t)
	hung := time.Now()
	s.signal(t, victim, "STOP") // Otherwise it would end at once.
	t.Cleanup(func() { s.signal(t, victim, "CONT") })
	if err := w.kube.CoreV1().Pods(s.Namespace).Delete(t.Context(), victim.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(3600))}); err != nil {
		t.Fatal(err)
	}
	t.Logf("the %d clients of a hung pod that is being deleted had answers again after %s", len(on), seconds(s.answered(t, victim, on, hung)))
}

// unrelated makes two of five pods hang, one long after the other. The first one isn't repaired. The clients
// of both must get answers from other pods.
func (w *world) unrelated(t *testing.T) {
	w.space(t, "shop-unrelated")
	s := w.deploy(t, workload{Namespace: "shop-unrelated", Name: "web", Pods: 5, Speech: service.WebSocket, Probes: soonNotReady})
	s.lookAfter(t)
	w.fresh(t, serviceClients, 0, s)
	text := ""
	for i := range 2 {
		if i > 0 {
			if err := pause(t.Context(), *apartFor); err != nil {
				t.Fatal(err)
			}
		}
		over := w.turns(t)
		victim, on := s.choose(t)
		hung := time.Now()
		s.signal(t, victim, "STOP")
		t.Cleanup(func() { s.signal(t, victim, "CONT") })
		took := s.answered(t, victim, on, hung)
		over()
		text += fmt.Sprintf("| %s | %d | %s |\n", []string{"one pod of five", fmt.Sprintf("another one, %s later", *apartFor)}[i], len(on), seconds(took))
	}
	text = "| what hangs | its clients | 90 % of them have answers again after |\n|---|---|---|\n" + text
	publish(t, "unrelated", text, text)
}
