package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// served is an ordinary service and its clients.
type served struct {
	*world
	workload
	// node is the name of the clients' node.
	node string
	pods []corev1.Pod
}

// crowd returns the name of the pod with the clients.
func (s *served) crowd() string { return s.Name + "-clients" }

// space creates a namespace, and deletes it when the test ends.
func (w *world) space(t *testing.T, name string) {
	t.Helper()
	t.Cleanup(func() {
		if *keep && t.Failed() {
			return
		}
		w.turn.Lock() // Deleting pods could disturb other tests.
		defer w.turn.Unlock()
		ctx, cancel := lasting(t)
		defer cancel()
		if _, err := w.run(ctx, "", w.kubectl, "delete", "namespace", name, "--ignore-not-found", "--timeout=3m"); err != nil {
			t.Error(err)
		}
	})
	if err := w.apply(t.Context(), "apiVersion: v1\nkind: Namespace\nmetadata: {name: "+name+"}\n"); err != nil {
		t.Fatal(err)
	}
}

// serve creates a service in a new namespace, and its Presence. divert is how Rollcall takes its pods out of service.
func (w *world) serve(t *testing.T, speech service.Protocol, divert v1alpha1.DivertMode) *served {
	t.Helper()
	l := workload{Name: string(speech), Speech: speech, Probes: soonNotReady}
	switch divert {
	case v1alpha1.DivertLabel:
		l.Name, l.Accepting = l.Name+"-labelled", true
	case v1alpha1.DivertReadinessGate:
		l.Name, l.Gated = l.Name+"-gated", true
	}
	l.Namespace = "shop-" + l.Name
	w.space(t, l.Namespace)
	w.line.alsoPodsOf(l.Namespace)
	s := w.deploy(t, l)
	s.lookAfter(t)
	return s
}

// deploy creates a service without a Presence.
func (w *world) deploy(t *testing.T, l workload) *served {
	t.Helper()
	text, err := l.manifest(*serviceImage)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.apply(t.Context(), text); err != nil {
		t.Fatal(err)
	}
	return &served{world: w, workload: l, node: w.home(t)}
}

// lookAfter creates the Presence, and waits until Rollcall can detect failures and move clients.
func (s *served) lookAfter(t *testing.T) {
	t.Helper()
	text, err := s.presenceManifest()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.apply(t.Context(), text); err != nil {
		t.Fatal(err)
	}
	if err := s.allWell(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// fresh replaces the clients of the given services, which must be in the same namespace, and waits until all
// new clients get answers. Each service gets count clients. units is the work for each answer.
func (w *world) fresh(t *testing.T, count, units int, services ...*served) {
	t.Helper()
	var names, pods []string
	for _, s := range services {
		names, pods = append(names, s.crowd()), append(pods, s.clientsPod(s.crowd(), count, units))
	}
	if err := services[0].delete(t.Context(), names...); err != nil {
		t.Fatal(err)
	}
	if err := w.apply(t.Context(), strings.Join(pods, "---")); err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		s.calm(t, count, 0)
	}
}

// calm waits until all clients have had answers without failures for the given time.
func (s *served) calm(t *testing.T, count int, length time.Duration) {
	t.Helper()
	if err := poll(t.Context(), "all clients of "+s.Name+" to get answers", 2*time.Minute, func() (bool, error) {
		all, err := s.ask(t.Context(), s.crowd())
		if err != nil {
			return false, err
		}
		calm := calmFor(all, length, time.Now())
		return len(all) == count && calm == len(all), fmt.Errorf("%d of %d clients had no failures for %s", calm, len(all), length)
	}); err != nil {
		t.Fatal(err)
	}
}

// calmFor counts the clients that have had answers without failures for the given time.
func calmFor(all []service.ClientRecord, length time.Duration, now time.Time) int {
	calm := 0
	for i := range all {
		c := &all[i]
		if _, ok := c.AnsweredAgainAt(now, now); ok && c.Pod != "" && (len(c.Events) == 0 || now.Sub(c.Events[len(c.Events)-1].At) > length) {
			calm++
		}
	}
	return calm
}

// choose chooses a pod with clients that isn't on the clients' node. It also returns the IDs of the pod's
// clients.
func (s *served) choose(t *testing.T) (victim *corev1.Pod, on []int) {
	t.Helper()
	pods, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(pods, func(p corev1.Pod) bool {
		return p.Spec.NodeName != s.node && slices.ContainsFunc(all, func(c service.ClientRecord) bool { return c.Pod == p.Name })
	})
	if i < 0 {
		t.Fatalf("no pod of %s has clients, except on %s", s.Name, s.node)
	}
	s.pods, victim = pods, &pods[i]
	for _, c := range all {
		if c.Pod == victim.Name {
			on = append(on, c.ID)
		}
	}
	return victim, on
}

// of returns the clients with the given IDs.
func of(all []service.ClientRecord, ids []int) []service.ClientRecord {
	var of []service.ClientRecord
	for _, c := range all {
		if slices.Contains(ids, c.ID) {
			of = append(of, c)
		}
	}
	return of
}

func (s *served) delete(ctx context.Context, pods ...string) error {
	args := append([]string{"delete", "pod", "--namespace", s.Namespace, "--ignore-not-found", "--timeout=1m"}, pods...)
	_, err := s.run(ctx, "", s.kubectl, args...)
	return err
}

// ask reads what the clients in a pod have recorded.
func (s *served) ask(ctx context.Context, pod string) ([]service.ClientRecord, error) {
	raw, err := s.kube.CoreV1().RESTClient().Get().Namespace(s.Namespace).Resource("pods").Name(pod + ":8081").SubResource("proxy").Suffix("clients").DoRaw(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the clients' records: %w", err)
	}
	var all []service.ClientRecord
	if err := json.Unmarshal(raw, &all); err != nil {
		return nil, fmt.Errorf("reading the clients' records: %w", err)
	}
	return all, nil
}

// tell sends a command to the control port of a server. The words are the path of the request.
func (s *served) tell(ctx context.Context, pod string, words ...string) error {
	if err := s.kube.CoreV1().RESTClient().Put().Namespace(s.Namespace).Resource("pods").Name(pod + ":8081").SubResource("proxy").
		Suffix(words...).Do(ctx).Error(); err != nil {
		return fmt.Errorf("sending the command %q to %s: %w", strings.Join(words, " "), pod, err)
	}
	return nil
}

// behave changes the mode of a server, for example to Slow.
func (s *served) behave(t *testing.T, pod *corev1.Pod, m service.Mode) {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	if err := s.tell(ctx, pod.Name, "mode", string(m)); err != nil {
		t.Fatal(err)
	}
}

// mode changes the failover mode of the service's Presence.
func (s *served) mode(ctx context.Context, mode v1alpha1.FailoverMode) error {
	p, err := s.presence(ctx)
	if err != nil {
		return err
	}
	old := p.DeepCopy()
	p.Spec.Servers.Failover.Mode = mode
	return s.api.Patch(ctx, p, client.MergeFrom(old))
}

func (s *served) presence(ctx context.Context) (*v1alpha1.Presence, error) {
	var p v1alpha1.Presence
	if err := s.api.Get(ctx, client.ObjectKey{Namespace: s.Namespace, Name: s.Name}, &p); err != nil {
		return nil, err
	}
	return &p, nil
}

func (s *served) podsOf(ctx context.Context) ([]corev1.Pod, error) {
	list, err := s.kube.CoreV1().Pods(s.Namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + s.Name})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// allWell waits until Rollcall and this service are healthy: all pods are in service, the Presence has no
// problems, and no Failover is in progress. It ignores the other services.
func (s *served) allWell(ctx context.Context) error {
	return poll(ctx, "the service "+s.Name+" to be healthy", readyWithin, func() (bool, error) {
		asking, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		for _, check := range []func(context.Context) error{
			s.nodesReady, s.world.podsReady, func(ctx context.Context) error { return s.presencesReadyIn(ctx, namespace) }, s.failoversOver, s.takesClients, s.well,
		} {
			if err := check(asking); err != nil {
				return false, err
			}
		}
		return true, nil
	})
}

// takesClients returns an error unless all pods of the service are Ready and in service.
func (s *served) takesClients(ctx context.Context) error {
	pods, err := s.podsOf(ctx)
	if err != nil {
		return err
	}
	if len(pods) != s.Replicas() {
		return fmt.Errorf("the service %s has %d pods, want %d", s.Name, len(pods), s.Replicas())
	}
	for i := range pods {
		if label := pods[i].Labels[v1alpha1.AcceptingLabel]; !ready(&pods[i]) || s.Accepting && label != "true" {
			return fmt.Errorf("pod %s is not ready, or out of service: its label rollcall.dev/accepting is %q", pods[i].Name, label)
		}
	}
	routed, err := s.routed(ctx)
	if err == nil && len(routed) != len(pods) {
		err = fmt.Errorf("the Service %s routes to %q, want %d pods", s.Name, routed, len(pods))
	}
	return err
}

// routed returns the names of the pods that get new connections from the Service.
func (s *served) routed(ctx context.Context) ([]string, error) {
	list, err := s.kube.DiscoveryV1().EndpointSlices(s.Namespace).List(ctx, metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + s.Name})
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range list.Items {
		for _, e := range list.Items[i].Endpoints {
			if e.TargetRef != nil && (e.Conditions.Ready == nil || *e.Conditions.Ready) {
				names = append(names, e.TargetRef.Name)
			}
		}
	}
	return names, nil
}

// well returns an error if the Presence reports a problem, or if a Failover is in progress.
func (s *served) well(ctx context.Context) error {
	p, err := s.presence(ctx)
	if err != nil {
		return err
	}
	if int(p.Status.Counts.Alive) != s.Replicas() {
		return fmt.Errorf("the Presence counts %+v, want %d Alive", p.Status.Counts, s.Replicas())
	}
	for condition, want := range map[string]bool{
		v1alpha1.ConditionReady: true, v1alpha1.ConditionHealthy: true, v1alpha1.ConditionKernelAsked: true, v1alpha1.ConditionDiverted: true,
		v1alpha1.ConditionProbeAccepted: true,
		v1alpha1.ConditionFrozen:        false, v1alpha1.ConditionCalibrating: false,
	} {
		c := meta.FindStatusCondition(p.Status.Conditions, condition)
		if c == nil {
			return fmt.Errorf("the Presence has no condition %s", condition)
		}
		if c.Status != map[bool]metav1.ConditionStatus{true: metav1.ConditionTrue, false: metav1.ConditionFalse}[want] {
			return fmt.Errorf("the condition %s of the Presence is %s: %s %s", c.Type, c.Status, c.Reason, c.Message)
		}
	}
	var list v1alpha1.FailoverList
	if err := s.api.List(ctx, &list, client.InNamespace(s.Namespace)); err != nil {
		return err
	}
	for i := range list.Items {
		if list.Items[i].Status.CompletedAt == nil {
			return errors.New(list.Items[i].Name + " is in progress")
		}
	}
	return nil
}
