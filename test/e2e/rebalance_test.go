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
	// listeners is the number of clients. Each keeps a WebSocket open, and asks now and then.
	listeners, listenersAsk = 2000, 20 * time.Second
	// evenWithin limits the time until no pod has more than evenShare times the mean.
	evenWithin, evenShare = 5 * time.Minute, 1.1
	// reconnectWithin limits how long a client has no connection.
	reconnectWithin = 2 * time.Second
)

// TestRebalance tests that Rollcall spreads long-lived connections evenly after the pods of a Service have
// changed. No client may be disconnected twice.
func TestRebalance(t *testing.T) {
	w := givenCluster(t)
	needService(t)
	w.small = true
	w.installWith(t, "--set", "profile=small")
	text := "| change | no pod has more than 1.1 × the mean after | connections closed | of one client, at most | longest time without a connection |\n|---|---|---|---|---|\n"
	t.Run("scale", func(t *testing.T) {
		text += "| a fourth pod starts" + w.rebalanced(t, "shop-scale", "scale", "--replicas=4")
	})
	t.Run("restart", func(t *testing.T) {
		text += "| rolling restart" + w.rebalanced(t, "shop-restart", "rollout", "restart")
	})
	publish(t, "rebalance", text, text)
}

// rebalanced changes the Deployment of a new service with a command of kubectl, and waits until the
// connections are spread evenly. It returns the results as cells of a table.
func (w *world) rebalanced(t *testing.T, namespace string, change ...string) string {
	const name = "chat"
	w.space(t, namespace)
	s := w.deploy(t, workload{Namespace: namespace, Name: name, Speech: service.WebSocket, Probes: soonNotReady, Every: listenersAsk})
	if err := w.apply(t.Context(), fmt.Sprintf(`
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
	w.fresh(t, listeners, 0, s)
	s.counted(t)

	for _, args := range [][]string{append(change, "deployment/"+name), {"rollout", "status", "deployment/" + name, "--timeout=3m"}} {
		if _, err := w.run(t.Context(), "", w.kubectl, append(args, "--namespace", namespace)...); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	s.calm(t, listeners, 5*time.Second) // the last old pod may still end
	settled, before := time.Now(), s.disconnected(t)
	even := time.Duration(0)
	if err := poll(t.Context(), "the connections to be even", evenWithin, func() (bool, error) {
		most, mean, err := s.busiest(t)
		even = time.Since(began)
		return err == nil && float64(most) <= evenShare*mean, errors.Join(err, fmt.Errorf("a pod has %d connections, and the mean is %.0f", most, mean))
	}); err != nil {
		t.Error(err)
	}
	if err := poll(t.Context(), "the Failovers to end", 2*time.Minute, func() (bool, error) {
		return s.failoversOver(t.Context()) == nil, s.failoversOver(t.Context())
	}); err != nil {
		t.Error(err)
	}
	s.calm(t, listeners, 0)
	if most, mean, err := s.busiest(t); err != nil || float64(most) > evenShare*mean {
		t.Errorf("at the end, a pod has %d connections, and the mean is %.0f: %v", most, mean, err)
	}
	closed, most, longest := 0, 0, time.Duration(0)
	all, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range s.disconnected(t) {
		closed += n - before[i]
		most = max(most, n-before[i])
		longest = max(longest, all[i].LongestOutage(settled, time.Now()))
	}
	if closed == 0 || most > 1 || longest > reconnectWithin {
		t.Errorf("%d connections were closed, up to %d of one client, and a client had none for %s", closed, most, longest)
	}
	return fmt.Sprintf(" | %s | %d | %d | %s |\n", seconds(even), closed, most, seconds(longest))
}

// counted waits until Rollcall has counted the connections, and finds them even.
func (s *served) counted(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "Rollcall to count the connections", 2*time.Minute, func() (bool, error) {
		p, err := s.presence(t.Context())
		if err != nil {
			return false, err
		}
		n := p.Status.Counts.Connections
		return n != nil && *n >= listeners && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionBalanced), fmt.Errorf("the status is %+v", p.Status)
	}); err != nil {
		t.Fatal(err)
	}
}

// busiest returns the highest number of clients on one pod, and the mean.
func (s *served) busiest(t *testing.T) (most int, mean float64, err error) {
	pods, err := s.podsOf(t.Context())
	if err != nil {
		return 0, 0, err
	}
	all, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		return 0, 0, err
	}
	on := map[string]int{}
	for i := range all {
		on[all[i].Pod]++
		most = max(most, on[all[i].Pod])
	}
	return most, float64(len(all)) / float64(len(pods)), nil
}

// disconnected returns how often each client has lost its connection.
func (s *served) disconnected(t *testing.T) []int {
	t.Helper()
	all, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	often := make([]int, len(all))
	for i := range all {
		for _, n := range all[i].BrokenConnsByPod {
			often[i] += n
		}
	}
	return often
}
