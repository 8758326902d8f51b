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

// testService is an ordinary service and its clients.
type testService struct {
	*testEnv
	workload
	clientNodeName string
	pods           []corev1.Pod
}

func (s *testService) clientsPodName() string { return s.Name + "-clients" }

// createNamespace creates a namespace, and deletes it when the test ends.
func (env *testEnv) createNamespace(t *testing.T, name string) {
	t.Helper()
	t.Cleanup(func() {
		if *keepOnFailure && t.Failed() {
			return
		}
		env.faultMu.Lock() // Deleting pods could disturb other tests.
		defer env.faultMu.Unlock()
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := env.runCommand(ctx, "", env.kubectl, "delete", "namespace", name, "--ignore-not-found", "--timeout=3m"); err != nil {
			t.Error(err)
		}
	})
	if err := env.applyManifest(t.Context(), "apiVersion: v1\nkind: Namespace\nmetadata: {name: "+name+"}\n"); err != nil {
		t.Fatal(err)
	}
}

// deployProtectedService creates a service in a new namespace, and its Presence. divert is how Rollcall takes its pods out of service.
func (env *testEnv) deployProtectedService(t *testing.T, protocol service.Protocol, divert v1alpha1.DivertMode) *testService {
	t.Helper()
	wl := workload{Name: string(protocol), Protocol: protocol, Probes: fastReadinessProbe}
	switch divert {
	case v1alpha1.DivertLabel:
		wl.Name, wl.Accepting = wl.Name+"-labelled", true
	case v1alpha1.DivertReadinessGate:
		wl.Name, wl.Gated = wl.Name+"-gated", true
	}
	wl.Namespace = "shop-" + wl.Name
	env.createNamespace(t, wl.Namespace)
	env.timeline.addPodNamespace(wl.Namespace)
	s := env.deployService(t, wl)
	s.createPresence(t)
	return s
}

// deployService creates a service without a Presence.
func (env *testEnv) deployService(t *testing.T, wl workload) *testService {
	t.Helper()
	text, err := wl.manifest(*serviceImage)
	if err != nil {
		t.Fatal(err)
	}
	if err := env.applyManifest(t.Context(), text); err != nil {
		t.Fatal(err)
	}
	return &testService{testEnv: env, workload: wl, clientNodeName: env.clientNode(t)}
}

// createPresence creates the Presence, and waits until Rollcall can detect failures and move clients.
func (s *testService) createPresence(t *testing.T) {
	t.Helper()
	text, err := s.presenceManifest()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.applyManifest(t.Context(), text); err != nil {
		t.Fatal(err)
	}
	if err := s.waitUntilHealthy(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// replaceClients replaces the clients of the given services, which must be in the same namespace, and waits until all
// new clients get answers. Each service gets count clients. units is the work for each answer.
func (env *testEnv) replaceClients(t *testing.T, count, units int, services ...*testService) {
	t.Helper()
	var names, pods []string
	for _, s := range services {
		names, pods = append(names, s.clientsPodName()), append(pods, s.clientsPodManifest(s.clientsPodName(), count, units))
	}
	if err := services[0].deletePods(t.Context(), names...); err != nil {
		t.Fatal(err)
	}
	if err := env.applyManifest(t.Context(), strings.Join(pods, "---")); err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		s.waitUntilClientsStable(t, count, 0)
	}
}

// waitUntilClientsStable waits until all clients have had answers without failures for the given time.
func (s *testService) waitUntilClientsStable(t *testing.T, count int, duration time.Duration) {
	t.Helper()
	if err := poll(t.Context(), "all clients of "+s.Name+" to get answers", 2*time.Minute, func() (bool, error) {
		all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
		if err != nil {
			return false, err
		}
		stable := countStableClients(all, duration, time.Now())
		return len(all) == count && stable == len(all), fmt.Errorf("%d of %d clients had no failures for %s", stable, len(all), duration)
	}); err != nil {
		t.Fatal(err)
	}
}

// countStableClients counts the clients that have had answers without failures for the given time.
func countStableClients(all []service.ClientRecord, duration time.Duration, now time.Time) int {
	stable := 0
	for i := range all {
		c := &all[i]
		if _, ok := c.AnswersResumedAt(now, now); ok && c.LastAnsweringPod != "" && (len(c.Events) == 0 || now.Sub(c.Events[len(c.Events)-1].At) > duration) {
			stable++
		}
	}
	return stable
}

// chooseVictim chooses a pod with clients that isn't on the clients' node. It also returns the IDs of the pod's
// clients.
func (s *testService) chooseVictim(t *testing.T) (victim *corev1.Pod, clientIDs []int) {
	t.Helper()
	pods, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(pods, func(p corev1.Pod) bool {
		return p.Spec.NodeName != s.clientNodeName && slices.ContainsFunc(all, func(c service.ClientRecord) bool { return c.LastAnsweringPod == p.Name })
	})
	if i < 0 {
		t.Fatalf("no pod of %s has clients, except on %s", s.Name, s.clientNodeName)
	}
	s.pods, victim = pods, &pods[i]
	for _, c := range all {
		if c.LastAnsweringPod == victim.Name {
			clientIDs = append(clientIDs, c.ID)
		}
	}
	return victim, clientIDs
}

func clientsWithIDs(all []service.ClientRecord, ids []int) []service.ClientRecord {
	var selected []service.ClientRecord
	for _, c := range all {
		if slices.Contains(ids, c.ID) {
			selected = append(selected, c)
		}
	}
	return selected
}

func (s *testService) deletePods(ctx context.Context, pods ...string) error {
	args := append([]string{"delete", "pod", "--namespace", s.Namespace, "--ignore-not-found", "--timeout=1m"}, pods...)
	_, err := s.runCommand(ctx, "", s.kubectl, args...)
	return err
}

// fetchClientRecords reads what the clients in a pod have recorded.
func (s *testService) fetchClientRecords(ctx context.Context, pod string) ([]service.ClientRecord, error) {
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

// sendControlCommand sends a command to the control port of a server. pathParts form the path of the request.
func (s *testService) sendControlCommand(ctx context.Context, pod string, pathParts ...string) error {
	if err := s.kube.CoreV1().RESTClient().Put().Namespace(s.Namespace).Resource("pods").Name(pod + ":8081").SubResource("proxy").
		Suffix(pathParts...).Do(ctx).Error(); err != nil {
		return fmt.Errorf("sending the command %q to %s: %w", strings.Join(pathParts, " "), pod, err)
	}
	return nil
}

// setServerMode changes the mode of a server, for example to service.ModeSlow.
func (s *testService) setServerMode(t *testing.T, pod *corev1.Pod, m service.ServerMode) {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	if err := s.sendControlCommand(ctx, pod.Name, "mode", string(m)); err != nil {
		t.Fatal(err)
	}
}

// setFailoverMode changes the failover mode of the service's Presence.
func (s *testService) setFailoverMode(ctx context.Context, mode v1alpha1.FailoverMode) error {
	p, err := s.getPresence(ctx)
	if err != nil {
		return err
	}
	old := p.DeepCopy()
	p.Spec.Servers.Failover.Mode = mode
	return s.api.Patch(ctx, p, client.MergeFrom(old))
}

func (s *testService) getPresence(ctx context.Context) (*v1alpha1.Presence, error) {
	var p v1alpha1.Presence
	if err := s.api.Get(ctx, client.ObjectKey{Namespace: s.Namespace, Name: s.Name}, &p); err != nil {
		return nil, err
	}
	return &p, nil
}

func (s *testService) listPods(ctx context.Context) ([]corev1.Pod, error) {
	list, err := s.kube.CoreV1().Pods(s.Namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + s.Name})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// waitUntilHealthy waits until Rollcall and this service are healthy: all pods are in service, the Presence has no
// problems, and no Failover is in progress. It ignores the other services.
func (s *testService) waitUntilHealthy(ctx context.Context) error {
	return poll(ctx, "the service "+s.Name+" to be healthy", readyTimeout, func() (bool, error) {
		checkCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		for _, check := range []func(context.Context) error{
			s.checkNodesReady, s.testEnv.checkPodsReady, func(ctx context.Context) error { return s.checkPresencesReadyIn(ctx, rollcallNamespace) }, s.checkFailoversCompleted, s.checkPodsInService, s.checkPresenceHealthy,
		} {
			if err := check(checkCtx); err != nil {
				return false, err
			}
		}
		return true, nil
	})
}

// checkPodsInService returns an error unless all pods of the service are Ready and in service.
func (s *testService) checkPodsInService(ctx context.Context) error {
	pods, err := s.listPods(ctx)
	if err != nil {
		return err
	}
	if len(pods) != s.Replicas() {
		return fmt.Errorf("the service %s has %d pods, want %d", s.Name, len(pods), s.Replicas())
	}
	for i := range pods {
		if label := pods[i].Labels[v1alpha1.AcceptingLabel]; !isPodReady(&pods[i]) || s.Accepting && label != "true" {
			return fmt.Errorf("pod %s is not ready, or out of service: its label rollcall.dev/accepting is %q", pods[i].Name, label)
		}
	}
	routed, err := s.routedPods(ctx)
	if err == nil && len(routed) != len(pods) {
		err = fmt.Errorf("the Service %s routes to %q, want %d pods", s.Name, routed, len(pods))
	}
	return err
}

// routedPods returns the names of the pods that get new connections from the Service.
func (s *testService) routedPods(ctx context.Context) ([]string, error) {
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

// checkPresenceHealthy returns an error if the Presence reports a problem, or if a Failover is in progress.
func (s *testService) checkPresenceHealthy(ctx context.Context) error {
	p, err := s.getPresence(ctx)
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
