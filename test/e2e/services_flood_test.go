package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// A flood is more load than all three pods of a service can handle.
const (
	// floodClients is the number of additional clients, and floodWorkUnits the work that each answer costs.
	floodClients, floodWorkUnits = 60, 2000
	// floodCPUQuotaMicros limits the CPU of a pod, in microseconds per second. floodCPULimit is the same limit, in
	// the notation of Kubernetes.
	floodCPUQuotaMicros, floodCPULimit = 200_000, "200m"
)

// clientImpact counts what the clients of a service experienced, for example during a flood.
type clientImpact struct{ Restarts, ClosedConnections, FailedRequests, Answers int }

// impactBetween returns what happened between two snapshots of the clients' records.
func impactBetween(before, after []service.ClientRecord) clientImpact {
	a, b := totalImpact(before), totalImpact(after)
	return clientImpact{ClosedConnections: b.ClosedConnections - a.ClosedConnections, FailedRequests: b.FailedRequests - a.FailedRequests, Answers: b.Answers - a.Answers}
}

func totalImpact(all []service.ClientRecord) (t clientImpact) {
	for _, c := range all {
		t.FailedRequests += c.Failures
		for _, n := range c.BrokenConnsByPod {
			t.ClosedConnections += n
		}
		for _, n := range c.AnswersByPod {
			t.Answers += n
		}
	}
	return t
}

// floodPodName returns the name of the pod with the additional clients.
func (s *testService) floodPodName() string { return s.Name + "-flood" }

// testFlood overloads all pods of the service. Rollcall must not move clients, because no pod has free
// capacity.
func (s *serviceScenario) testFlood(r *servicesReport) {
	s.victim, s.result.VictimClients = nil, serviceClients // No pod may lose its connections.
	before := s.clientRecords()
	s.markFaultStarted()
	stop := s.injectFault(func() {
		for i := range s.svc.pods {
			s.svc.setCPUQuota(s.t, &s.svc.pods[i], floodCPUQuotaMicros)
		}
		s.must(s.applyManifest(s.t.Context(), s.svc.clientsPodManifest(s.svc.floodPodName(), floodClients, floodWorkUnits)))
	}, func() {
		ctx, cancel := cleanupContext(s.t)
		defer cancel()
		s.must(s.svc.deletePods(ctx, s.svc.floodPodName()))
		for i := range s.svc.pods {
			s.svc.setCPUQuota(s.t, &s.svc.pods[i], 0)
		}
	})
	var why string
	reasonAfter := s.waitFor("Rollcall to say why it moves no clients", time.Minute, func() (bool, error) {
		var err error
		why, err = s.failoverBlockedReason()
		return why != "", err
	})
	s.result.RecoveredAfter = fmt.Sprintf("%s after %s", why, formatSeconds(reasonAfter))
	s.holdFaultFor(serverStopDuration)
	list, err := s.failoversSinceFault()
	s.must(err)
	for i := range list {
		s.noteServiceFailover(&list[i])
		if st := list[i].Status; st.Severed != nil && st.Severed.Connections > 0 {
			s.t.Errorf("Failover %s closed %d connections, want none", list[i].Name, st.Severed.Connections)
		}
	}
	if len(list) == 0 {
		s.result.Failovers = append(s.result.Failovers, "none")
	}
	s.checkClientImpact()
	impact := impactBetween(before, s.clientRecords())
	impact.Restarts, err = s.svc.totalRestarts(s.t.Context())
	s.must(err)
	r.addFloodResult("Rollcall: "+why, impact)
	stop()
}

// testBaselineFlood overloads a service that Rollcall doesn't watch. Its liveness probe reacts quickly.
func (env *testEnv) testBaselineFlood(t *testing.T, r *servicesReport) {
	kind := probeKinds[len(probeKinds)-1]
	unlock := env.lockFaults(t)
	s := env.deployService(t, workload{Namespace: baselineNamespace, Name: "flooded", Protocol: service.HTTP, CPU: floodCPULimit, Probes: kind.yaml})
	s.waitForPodsReady(t)
	env.replaceClients(t, serviceClients, 0, s)
	unlock()
	s.waitUntilClientsStable(t, serviceClients, baselineStableDuration)
	unlock = env.lockFaults(t)
	s.waitUntilClientsStable(t, serviceClients, baselineStableDuration)
	before, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	t.Cleanup(func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.deletePods(ctx, s.floodPodName(), s.clientsPodName()); err != nil {
			t.Error(err)
		}
		unlock()
	})
	if err := env.applyManifest(t.Context(), s.clientsPodManifest(s.floodPodName(), floodClients, floodWorkUnits)); err != nil {
		t.Fatal(err)
	}
	if err := sleep(t.Context(), serverStopDuration-time.Since(began)); err != nil {
		t.Fatal(err)
	}
	after, err := s.fetchClientRecords(t.Context(), s.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	impact := impactBetween(before, after)
	if impact.Restarts, err = s.totalRestarts(t.Context()); err != nil {
		t.Fatal(err)
	}
	if impact.FailedRequests == 0 {
		t.Error("no request failed, so the service was not overloaded")
	}
	r.addFloodResult("plain Kubernetes: "+kind.description, impact)
}
