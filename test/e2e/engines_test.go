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
	// engineCount is the number of inference engines that hang, one shortly after the other.
	engineCount = 20
	// clientsPerEngine is more than an engine serves at a time, and each client always has a request open, so
	// the engine always has a queue. The clients connect directly to their engine. Through the Service, all
	// would end up waiting for the engines that hang first, and the others would have no clients.
	clientsPerEngine = 8
	// stalledAfter is the value in the engines' Presence. hangDetectionMargin is how much later Rollcall must
	// have detected a hang.
	stalledAfter        = 30 * time.Second
	hangDetectionMargin = 3 * time.Second
)

const enginePresenceManifest = `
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
	env := requireCluster(t)
	requireServiceImage(t)
	env.isSmallProfile = true
	env.installChart(t, "--set", "profile=small")
	env.testEngines(t)
}

// testEngines starts inference engines whose health check has a thread of its own. First, all engines are ten
// times slower than usual, and Rollcall must leave them alone. Then they hang, and Rollcall must find each of
// them. To compare, other engines have the kubelet's liveness probe.
func (env *testEnv) testEngines(t *testing.T) {
	env.createNamespace(t, "engines")
	s := env.deployService(t, workload{Namespace: "engines", Name: "llm", Pods: engineCount, Protocol: service.InferenceEngine, Probes: fastReadinessProbe, RequestInterval: 10 * time.Millisecond})
	plain := env.deployService(t, workload{Namespace: "engines", Name: "plain", Protocol: service.InferenceEngine, Probes: "livenessProbe: {httpGet: {path: /health, port: app}}"})
	s.waitForPodsReady(t)
	plain.waitForPodsReady(t)
	pods, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	manifests := []string{fmt.Sprintf(enginePresenceManifest, s.Namespace, s.Name, stalledAfter)}
	for i := range pods {
		clients := s.clientsPodManifest(fmt.Sprintf("%s-%d", s.clientsPodName(), i), clientsPerEngine, 0)
		manifests = append(manifests, strings.Replace(clients, s.Name+":8080", pods[i].Status.PodIP+":8080", 1))
	}
	if err := env.applyManifest(t.Context(), strings.Join(manifests, "---")); err != nil {
		t.Fatal(err)
	}
	s.waitUntilEnginesBusy(t)

	s.setAllServerModes(t, service.ModeSlow)
	plain.setAllServerModes(t, service.ModeSlow)
	falseVerdicts := s.collectFailedVerdicts(t, *engineSlowDuration)
	restarts, err := plain.totalRestarts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(falseVerdicts) > 0 {
		t.Errorf("busy engines got verdicts: %v", falseVerdicts)
	}
	s.setAllServerModes(t, service.ModeHealthy)
	plain.setAllServerModes(t, service.ModeHealthy)
	s.waitUntilEnginesBusy(t)

	detectionTimes := s.hangAllEngines(t)
	plain.setAllServerModes(t, service.ModeDeadlocked)
	if err := sleep(t.Context(), 2*time.Minute); err != nil {
		t.Fatal(err)
	}
	restartsAfterHang, err := plain.totalRestarts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	detectedInTime := 0
	for _, took := range detectionTimes {
		if took <= stalledAfter+hangDetectionMargin {
			detectedInTime++
		}
	}
	if detectedInTime < engineCount {
		t.Errorf("%d of %d hangs were found within %s: %v", detectedInTime, engineCount, stalledAfter+hangDetectionMargin, detectionTimes)
	}
	slices.Sort(detectionTimes)
	text := markdownTable([][]string{
		{"engine whose `/health` has a thread of its own", "progress probe", "default liveness probe"},
		{fmt.Sprintf("ten times slower than usual for %s", *engineSlowDuration), fmt.Sprintf("%d verdicts on %d engines", len(falseVerdicts), engineCount), fmt.Sprintf("%d restarts of %d engines", restarts, plain.Replicas())},
		{"hangs", fmt.Sprintf("%d of %d found within %s (`stalledAfter: %s`), the last after %s", detectedInTime, engineCount, stalledAfter+hangDetectionMargin, stalledAfter, formatSeconds(detectionTimes[len(detectionTimes)-1])),
			fmt.Sprintf("%d of %d restarted within 2 minutes", restartsAfterHang-restarts, plain.Replicas())},
	})
	publishResults(t, "engines", text, text)
}

func (s *testService) setAllServerModes(t *testing.T, m service.ServerMode) {
	t.Helper()
	pods, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range pods {
		s.setServerMode(t, &pods[i], m)
	}
}

// waitUntilEnginesBusy waits until Rollcall reports all engines as alive, and each of them has had a queue of
// requests.
func (s *testService) waitUntilEnginesBusy(t *testing.T) {
	t.Helper()
	var query progress.Query
	for _, name := range progress.Presets["vllm"].WaitingWorkSelectors {
		selector, err := progress.ParseMetricSelector(name)
		if err != nil {
			t.Fatal(err)
		}
		query.WaitingGauges = append(query.WaitingGauges, selector)
	}
	busy := map[string]bool{} // engines that had waiting requests
	if err := poll(t.Context(), "all engines to be alive and busy", readyTimeout, func() (bool, error) {
		p, err := s.getPresence(t.Context())
		if err != nil {
			return false, err
		}
		if int(p.Status.Counts.Alive) != engineCount {
			return false, fmt.Errorf("the Presence counts %+v: %+v", p.Status.Counts, p.Status.NotAlive)
		}
		pods, err := s.listPods(t.Context())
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
			busy[name] = now.WaitingGaugesSum > 0
		}
		return len(busy) == engineCount && !slices.Contains(slices.Collect(maps.Values(busy)), false), fmt.Errorf("engines with waiting requests: %v", busy)
	}); err != nil {
		t.Fatal(err)
	}
}

// collectFailedVerdicts watches the Presence for the given time. It returns the state and message of each
// engine that Rollcall reported as failed.
func (s *testService) collectFailedVerdicts(t *testing.T, duration time.Duration) map[string]string {
	t.Helper()
	falseVerdicts := map[string]string{}
	for until := time.Now().Add(duration); time.Now().Before(until); {
		p, err := s.getPresence(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range p.Status.NotAlive {
			if verdict.State(m.State).IsFailed() {
				falseVerdicts[m.Name] = m.State + ": " + m.Message
			}
		}
		if err := sleep(t.Context(), 500*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	return falseVerdicts
}

// hangAllEngines makes the engines hang, one shortly after the other, and returns how long Rollcall needed to
// detect each hang.
func (s *testService) hangAllEngines(t *testing.T) []time.Duration {
	t.Helper()
	pods, err := s.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	hungAt, detectedAfter := map[string]time.Time{}, map[string]time.Duration{}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+stalledAfter)
	defer cancel()
	recordDetections := func() {
		p, err := s.getPresence(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range p.Status.NotAlive {
			if began, ok := hungAt[m.Name]; ok && detectedAfter[m.Name] == 0 && verdict.State(m.State).IsFailed() {
				detectedAfter[m.Name] = m.Since.Sub(began)
				t.Logf("%s: %s after %s: %s", m.Name, m.State, formatSeconds(detectedAfter[m.Name]), m.Message)
			}
		}
	}
	for i := range pods {
		hungAt[pods[i].Name] = time.Now()
		s.setServerMode(t, &pods[i], service.ModeDeadlocked)
		recordDetections()
		if sleep(ctx, 370*time.Millisecond) != nil { // so that each engine hangs at another moment between two readings of its metrics
			break
		}
	}
	for len(detectedAfter) < len(pods) && sleep(ctx, 200*time.Millisecond) == nil {
		recordDetections()
	}
	for name := range hungAt {
		if detectedAfter[name] == 0 {
			t.Errorf("the hang of %s wasn't found", name)
		}
	}
	return slices.Collect(maps.Values(detectedAfter))
}
