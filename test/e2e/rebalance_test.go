package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	// rebalanceClients is the number of clients. Each keeps a WebSocket open, and sends a request every
	// rebalanceRequestInterval.
	rebalanceClients, rebalanceRequestInterval = 2000, 20 * time.Second
	// rebalanceTimeout limits the time until no pod has more than maxLoadToMeanRatio times the mean.
	rebalanceTimeout, maxLoadToMeanRatio = 5 * time.Minute, 1.1
	// reconnectLimit limits how long a client has no connection.
	reconnectLimit = 2 * time.Second
)

// TestRebalance tests that Rollcall spreads long-lived connections evenly after the pods of a Service have
// changed. No client may be disconnected twice.
func TestRebalance(t *testing.T) {
	env := requireCluster(t)
	requireServiceImage(t)
	env.isSmallProfile = true
	env.installChart(t, "--set", "profile=small")
	text := "| change | no pod has more than 1.1 × the mean after | connections closed | of one client, at most | longest time without a connection |\n|---|---|---|---|---|\n"
	t.Run("scale", func(t *testing.T) {
		text += "| a fourth pod starts" + env.measureRebalance(t, "shop-scale", "scale", "--replicas=4")
	})
	t.Run("restart", func(t *testing.T) {
		text += "| rolling restart" + env.measureRebalance(t, "shop-restart", "rollout", "restart")
	})
	publishResults(t, "rebalance", text, text)
}

// measureRebalance changes the Deployment of a new service with a command of kubectl, and waits until the
// connections are spread evenly. It returns the results as cells of a table.
func (env *testEnv) measureRebalance(t *testing.T, namespace string, change ...string) string {
	const name = "chat"
	env.createNamespace(t, namespace)
	s := env.deployService(t, workload{Namespace: namespace, Name: name, Protocol: service.WebSocket, Probes: fastReadinessProbe, RequestInterval: rebalanceRequestInterval})
	if err := env.applyManifest(t.Context(), fmt.Sprintf(`
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: %s, namespace: %s}
spec:
  servers:
    selector: {matchLabels: {app: %s}}
    port: app
    probe: {http: {path: /healthz}}
    rebalance: {mode: Automatic}
`, name, namespace, name)); err != nil {
		t.Fatal(err)
	}
	env.replaceClients(t, rebalanceClients, 0, s)
	s.waitUntilConnectionsCounted(t)

	for _, args := range [][]string{append(change, "deployment/"+name), {"rollout", "status", "deployment/" + name, "--timeout=3m"}} {
		if _, err := env.runCommand(t.Context(), "", env.kubectl, append(args, "--namespace", namespace)...); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	s.waitUntilClientsStable(t, rebalanceClients, 5*time.Second) // the last old pod may still be terminating
	settled, before := time.Now(), s.disconnectsPerClient(t)
	balancedAfter := time.Duration(0)
	if err := poll(t.Context(), "the connections to be even", rebalanceTimeout, func() (bool, error) {
		most, mean, err := s.maxAndMeanClients(t)
		balancedAfter = time.Since(began)
		return err == nil && float64(most) <= maxLoadToMeanRatio*mean, errors.Join(err, fmt.Errorf("a pod has %d connections, and the mean is %.0f", most, mean))
	}); err != nil {
		t.Error(err)
	}
	if err := poll(t.Context(), "the Failovers to end", 2*time.Minute, func() (bool, error) {
		return s.checkFailoversCompleted(t.Context()) == nil, s.checkFailoversCompleted(t.Context())
	}); err != nil {
		t.Error(err)
	}
	s.waitUntilClientsStable(t, rebalanceClients, 0)
	if most, mean, err := s.maxAndMeanClients(t); err != nil || float64(most) > maxLoadToMeanRatio*mean {
		t.Errorf("at the end, a pod has %d connections, and the mean is %.0f: %v", most, mean, err)
	}
	closed, most, longest := 0, 0, time.Duration(0)
	all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range s.disconnectsPerClient(t) {
		closed += n - before[i]
		most = max(most, n-before[i])
		longest = max(longest, all[i].LongestOutage(settled, time.Now()))
	}
	if closed == 0 || most > 1 || longest > reconnectLimit {
		t.Errorf("%d connections were closed, up to %d of one client, and a client had none for %s", closed, most, longest)
	}
	return fmt.Sprintf(" | %s | %d | %d | %s |\n", formatSeconds(balancedAfter), closed, most, formatSeconds(longest))
}

// waitUntilConnectionsCounted waits until Rollcall has counted the connections, and finds them even.
func (s *testService) waitUntilConnectionsCounted(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "Rollcall to count the connections", 2*time.Minute, func() (bool, error) {
		p, err := s.getPresence(t.Context())
		if err != nil {
			return false, err
		}
		n := p.Status.Counts.Connections
		return n != nil && *n >= rebalanceClients && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionBalanced), fmt.Errorf("the status is %+v", p.Status)
	}); err != nil {
		t.Fatal(err)
	}
}

// maxAndMeanClients returns the highest number of clients on one pod, and the mean.
func (s *testService) maxAndMeanClients(t *testing.T) (most int, mean float64, err error) {
	pods, err := s.listPods(t.Context())
	if err != nil {
		return 0, 0, err
	}
	all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		return 0, 0, err
	}
	clientsByPod := map[string]int{}
	for i := range all {
		clientsByPod[all[i].LastAnsweringPod]++
		most = max(most, clientsByPod[all[i].LastAnsweringPod])
	}
	return most, float64(len(all)) / float64(len(pods)), nil
}

// disconnectsPerClient returns how often each client has lost its connection.
func (s *testService) disconnectsPerClient(t *testing.T) []int {
	t.Helper()
	all, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	counts := make([]int, len(all))
	for i := range all {
		for _, n := range all[i].BrokenConnsByPod {
			counts[i] += n
		}
	}
	return counts
}
