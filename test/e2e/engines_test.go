package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/probe/progress"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	// engines is the number of inference engines that hang, one shortly after the other.
	engines = 20
	// engineClients is the number of clients of each engine. They always wait for an answer, and are more than
	// an engine serves at a time, so it always has a queue. The Service would spread them at random. Then the
	// engines that hang last would have no clients, because all wait for those that hang already.
	engineClients = 8
	// stalledAfter is the value in the engines' Presence. foundWithin is how much later Rollcall must have found
	// a hang.
	stalledAfter = 30 * time.Second
	foundWithin  = 3 * time.Second
)

const enginePresence = `
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  servers:
    selector: {matchLabels: {app: %[2]s}}
    port: app
    probe:
      http: {path: /health}
      progress: {preset: vllm, stalledAfter: %[3]s}
    failover: {mode: Advise}
`

// TestEngines tests the progress probe with inference engines.
func TestEngines(t *testing.T) {
	w := givenCluster(t)
	needService(t)
	w.small = true
	w.installWith(t, "--set", "profile=small")
	w.engines(t)
}

// engines starts inference engines whose health check has a thread of its own. First, all engines are ten
// times slower than usual, and Rollcall must leave them alone. Then they hang, and Rollcall must find each of
// them. To compare, other engines have the kubelet's liveness probe.
func (w *world) engines(t *testing.T) {
	w.space(t, "engines")
	s := w.deploy(t, workload{Namespace: "engines", Name: "llm", Pods: engines, Speech: service.Engine, Probes: soonNotReady, Every: 10 * time.Millisecond})
	plain := w.deploy(t, workload{Namespace: "engines", Name: "plain", Speech: service.Engine, Probes: "livenessProbe: {httpGet: {path: /health, port: app}}"})
	s.await(t)
	plain.await(t)
	pods, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	manifests := []string{fmt.Sprintf(enginePresence, s.Namespace, s.Name, stalledAfter)}
	for i := range pods {
		clients := s.clientsPod(fmt.Sprintf("%s-%d", s.crowd(), i), engineClients, 0)
		manifests = append(manifests, strings.Replace(clients, s.Name+":8080", pods[i].Status.PodIP+":8080", 1))
	}
	if err := w.apply(t.Context(), strings.Join(manifests, "---")); err != nil {
		t.Fatal(err)
	}
	s.allBusy(t)

	s.all(t, service.ModeSlow)
	plain.all(t, service.ModeSlow)
	accused := s.watched(t, *busyFor)
	restarts, err := plain.restarts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(accused) > 0 {
		t.Errorf("busy engines got verdicts: %v", accused)
	}
	s.all(t, service.ModeHealthy)
	plain.all(t, service.ModeHealthy)
	s.allBusy(t)

	found := s.hangAll(t)
	plain.all(t, service.ModeDeadlocked)
	if err := pause(t.Context(), 2*time.Minute); err != nil {
		t.Fatal(err)
	}
	later, err := plain.restarts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	in := 0
	for _, took := range found {
		if took <= stalledAfter+foundWithin {
			in++
		}
	}
	if in < engines {
		t.Errorf("%d of %d hangs were found within %s: %v", in, engines, stalledAfter+foundWithin, found)
	}
	slices.Sort(found)
	text := table([][]string{
		{"engine whose `/health` has a thread of its own", "progress probe", "default liveness probe"},
		{fmt.Sprintf("ten times slower than usual for %s", *busyFor), fmt.Sprintf("%d verdicts on %d engines", len(accused), engines), fmt.Sprintf("%d restarts of %d engines", restarts, plain.Replicas())},
		{"hangs", fmt.Sprintf("%d of %d found within %s (`stalledAfter: %s`), the last after %s", in, engines, stalledAfter+foundWithin, stalledAfter, seconds(found[len(found)-1])),
			fmt.Sprintf("%d of %d restarted within 2 minutes", later-restarts, plain.Replicas())},
	})
	publish(t, "engines", text, text)
}

// all changes the mode of all engines.
func (s *served) all(t *testing.T, m service.Mode) {
	t.Helper()
	pods, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range pods {
		s.behave(t, &pods[i], m)
	}
}

// allBusy waits until Rollcall says that all engines are alive, and each of them had a queue of requests.
func (s *served) allBusy(t *testing.T) {
	t.Helper()
	var query progress.Query
	for _, name := range progress.Presets["vllm"].WaitingSelectors {
		selector, err := progress.ParseSelector(name)
		if err != nil {
			t.Fatal(err)
		}
		query.WaitingGauges = append(query.WaitingGauges, selector)
	}
	busy := map[string]bool{} // engines that had waiting requests
	if err := poll(t.Context(), "all engines to be alive and busy", readyWithin, func() (bool, error) {
		p, err := s.presence(t.Context())
		if err != nil {
			return false, err
		}
		if int(p.Status.Counts.Alive) != engines {
			return false, fmt.Errorf("the Presence counts %+v: %+v", p.Status.Counts, p.Status.NotAlive)
		}
		pods, err := s.podsOf(t.Context())
		if err != nil {
			return false, err
		}
		for i := range pods {
			name := pods[i].Name
			if busy[name] {
				continue
			}
			page, err := s.kube.CoreV1().RESTClient().Get().Namespace(s.Namespace).Resource("pods").Name(name + ":8080").SubResource("proxy").Suffix("metrics").DoRaw(t.Context())
			if err != nil {
				return false, err
			}
			now, err := query.Read(strings.NewReader(string(page)))
			if err != nil {
				return false, fmt.Errorf("read the metrics of %s: %w", name, err)
			}
			busy[name] = now.WaitingSum > 0
		}
		return len(busy) == engines && !slices.Contains(slices.Collect(maps.Values(busy)), false), fmt.Errorf("engines with waiting requests: %v", busy)
	}); err != nil {
		t.Fatal(err)
	}
}

// watched returns the engines that weren't alive at some time, with what Rollcall said about them.
func (s *served) watched(t *testing.T, length time.Duration) map[string]string {
	t.Helper()
	accused := map[string]string{}
	for until := time.Now().Add(length); time.Now().Before(until); {
		p, err := s.presence(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range p.Status.NotAlive {
			if verdict.State(m.State).IsFailed() {
				accused[m.Name] = m.State + ": " + m.Message
			}
		}
		if err := pause(t.Context(), 500*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	return accused
}

// hangAll lets the engines hang, one shortly after the other, and returns how long Rollcall needed for each.
func (s *served) hangAll(t *testing.T) []time.Duration {
	t.Helper()
	pods, err := s.podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	hung, found := map[string]time.Time{}, map[string]time.Duration{}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+stalledAfter)
	defer cancel()
	look := func() {
		p, err := s.presence(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range p.Status.NotAlive {
			if began, ok := hung[m.Name]; ok && found[m.Name] == 0 && verdict.State(m.State).IsFailed() {
				found[m.Name] = m.Since.Sub(began)
				t.Logf("%s: %s after %s: %s", m.Name, m.State, seconds(found[m.Name]), m.Message)
			}
		}
	}
	for i := range pods {
		hung[pods[i].Name] = time.Now()
		s.behave(t, &pods[i], service.ModeDeadlocked)
		look()
		if pause(ctx, 370*time.Millisecond) != nil { // so that each engine hangs at another moment between two readings of its metrics
			break
		}
	}
	for len(found) < len(pods) && pause(ctx, 200*time.Millisecond) == nil {
		look()
	}
	for name := range hung {
		if found[name] == 0 {
			t.Errorf("the hang of %s wasn't found", name)
		}
	}
	return slices.Collect(maps.Values(found))
}
