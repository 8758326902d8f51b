package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	baselineNamespace = "shop-plain"
	// baselineClients is the number of clients of each service that Rollcall doesn't watch. baselineWorkUnits is the
	// work for each answer. It is ten times the usual amount, to replace ten times as many clients.
	baselineClients, baselineWorkUnits = 30, 40
	// baselineStableDuration is how long the clients must get answers without failures before a fault begins.
	baselineStableDuration = 5 * time.Second
	// baselineWatchDuration is how long the test watches the effects of a fault. No other test makes a fault
	// during the first part of this time, baselineExclusiveDuration. By then, every kind of probe has reacted.
	baselineWatchDuration, baselineExclusiveDuration = time.Minute, 35 * time.Second
)

// probeKind is a kind of probe with which Kubernetes checks a pod.
type probeKind struct {
	// name is the name of the service with this probe. description is the probe's label in the table. yaml is
	// its line in the container's manifest.
	name, description, yaml string
}

// probeKinds have Kubernetes' defaults (period 10 s, timeout 1 s, 3 failures), except the last one.
var probeKinds = []probeKind{
	{"tcp-readiness", "`tcpSocket` readiness", "readinessProbe: {tcpSocket: {port: app}}"},
	{"http-readiness", "`httpGet` readiness", "readinessProbe: {httpGet: {path: /healthz, port: app}}"},
	{"http-liveness", "`httpGet` liveness", "livenessProbe: {httpGet: {path: /healthz, port: app}}"},
	{"hard-liveness", "`httpGet` liveness every 1 s, 2 failures", "livenessProbe: {httpGet: {path: /healthz, port: app}, periodSeconds: 1, timeoutSeconds: 1, failureThreshold: 2}"},
}

// testKubernetesBaseline makes the same faults in services that Rollcall doesn't watch, to compare. There is
// one service for each kind of probe. A fault happens in all of them at the same time.
func (env *testEnv) testKubernetesBaseline(t *testing.T, r *servicesReport) {
	env.createNamespace(t, baselineNamespace)
	env.timeline.addPodNamespace(baselineNamespace)
	var all []*baselineService
	for _, k := range probeKinds {
		all = append(all, &baselineService{testService: env.deployService(t, workload{Namespace: baselineNamespace, Name: k.name, Protocol: service.HTTP, Probes: k.yaml}), probe: k})
	}
	for _, f := range serviceFaults {
		t.Run(strings.ReplaceAll(f.name, " ", "-"), func(t *testing.T) { env.runBaselineRound(t, r, all, f.name, f.injector) })
	}
	t.Run("all-three-overloaded-by-load", func(t *testing.T) { env.testBaselineFlood(t, r) })
}

// baselineService is a service that Rollcall doesn't watch.
type baselineService struct {
	*testService
	probe probeKind
	// victim is the pod with the latest fault.
	victim          *corev1.Pod
	victimClientIDs []int
	faultStartedAt  time.Time
}

// runBaselineRound makes one fault in all baseline services. The next round replaces the broken pods.
func (env *testEnv) runBaselineRound(t *testing.T, r *servicesReport, all []*baselineService, name string, injector hangInjector) {
	unlock := env.lockFaults(t)
	var services []*testService
	for _, p := range all {
		services = append(services, p.testService)
		if p.victim != nil {
			if err := p.deletePods(t.Context(), p.victim.Name); err != nil {
				t.Fatal(err)
			}
			p.victim = nil
		}
	}
	for _, p := range all {
		p.waitForPodsReady(t)
	}
	env.replaceClients(t, baselineClients, baselineWorkUnits, services...)
	unlock()
	waitUntilStable := func() {
		for _, p := range all {
			p.waitUntilClientsStable(t, baselineClients, baselineStableDuration)
		}
	}
	waitUntilStable()
	unlock = env.lockFaults(t)
	waitUntilStable()
	for _, p := range all {
		p.victim, p.victimClientIDs = p.chooseVictim(t)
		inject, _ := injector(t, p.testService, p.victim)
		p.faultStartedAt = time.Now()
		inject()
	}
	last := all[len(all)-1].faultStartedAt
	for _, at := range []time.Duration{baselineExclusiveDuration, baselineWatchDuration} {
		if err := sleep(t.Context(), at-time.Since(last)); err != nil {
			t.Fatal(err)
		}
		unlock()
	}
	for _, p := range all {
		text, err := p.describeOutcome(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s, %s: %s", name, p.probe.name, text)
		r.addBaselineOutcome(name, p.probe, text)
	}
}

// describeOutcome describes what Kubernetes did with the victim, and when its clients got answers again.
func (p *baselineService) describeOutcome(ctx context.Context) (string, error) {
	first := func(match func(tableRow) bool) time.Time {
		return p.timeline.firstMatchAt(p.faultStartedAt, kindPod, p.victim.Name, match)
	}
	before := fmt.Sprint(restartCount(p.victim))
	reaction := "stayed Ready"
	if at := first(func(r tableRow) bool { return r["Restarts"] != before }); !at.IsZero() {
		reaction = "restarted after " + formatSeconds(at.Sub(p.faultStartedAt))
	} else if at := first(func(r tableRow) bool { return r["Ready"] != "true" }); !at.IsZero() {
		reaction = "not Ready after " + formatSeconds(at.Sub(p.faultStartedAt))
	}
	clients, err := p.fetchClientRecords(ctx, p.clientsPodName())
	if err != nil {
		return "", err
	}
	answers := "not within " + formatSeconds(baselineWatchDuration)
	if took, ok := service.TimeToRecover(clientsWithIDs(clients, p.victimClientIDs), p.victim.Name, requiredRecoveredShare, p.faultStartedAt, time.Now()); ok {
		answers = "after " + formatSeconds(took)
	}
	return reaction + "; answers " + answers, nil
}

// waitForPodsReady waits until all pods of the service are Ready.
func (s *testService) waitForPodsReady(t *testing.T) {
	t.Helper()
	if err := poll(t.Context(), "the pods of "+s.Name+" to be Ready", readyTimeout, func() (bool, error) {
		err := s.checkPodsInService(t.Context())
		return err == nil, err
	}); err != nil {
		t.Fatal(err)
	}
}

// totalRestarts counts the restarts of all containers of the service.
func (s *testService) totalRestarts(ctx context.Context) (int, error) {
	pods, err := s.listPods(ctx)
	n := 0
	for i := range pods {
		n += restartCount(&pods[i])
	}
	return n, err
}
