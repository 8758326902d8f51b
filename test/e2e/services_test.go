package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

const (
	// serviceClients is the number of clients of each service.
	serviceClients = 300
	// minFaultDuration is how long a fault lasts at least.
	minFaultDuration = 15 * time.Second
	// maxBusyFaultDuration is how long a fault lasts at most if the pod may keep its clients.
	maxBusyFaultDuration = 45 * time.Second
	// connectionsKeptDuration is how long a pod that finishes requests must keep all its connections.
	// Rollcall closes idle ones after three times sever.after.
	connectionsKeptDuration = 3*fixedSeverAfter - 2*time.Second
	// severReportDelay is how long a fault lasts after its Failover has ended. Then the severer reports how many
	// connections it has closed in total.
	severReportDelay = 4 * time.Second
	// requiredRecoveredShare is the share of the victim's clients that must get answers again.
	requiredRecoveredShare = 0.9
)

// serviceProtocols are the protocols of the services, in the order of the table.
var serviceProtocols = []service.Protocol{service.HTTP, service.GRPC, service.WebSocket}

// TestServices tests how Rollcall protects ordinary services, one for each protocol. In each service, one of
// three pods hangs in different ways. The services are prepared in parallel, but only one has a fault at a
// time. Another service stays healthy, and Rollcall must leave it alone. Then, to compare, the same faults happen
// in services without Rollcall.
func TestServices(t *testing.T) {
	env := requireCluster(t)
	requireServiceImage(t)
	env.requireFaultInjector(t)
	env.isSmallProfile = *chartProfile == "small"
	env.installChart(t, "--set", "agent.sever.enabled=true", "--set", "controller.readinessGates=true", "--set", "profile="+*chartProfile)
	watchCtx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(stop)
	env.timeline = startTimeline(watchCtx, env)
	r := &servicesReport{}
	var others sync.WaitGroup
	for _, protocol := range serviceProtocols {
		others.Go(func() { t.Run(string(protocol), func(t *testing.T) { env.testProtectedService(t, r, protocol) }) })
	}
	others.Go(func() { t.Run("adopt", env.testAdoptUnderLoad) })
	t.Run("bystander", func(t *testing.T) { env.testBystander(t, others.Wait) })
	others.Wait()
	// The 12 baseline pods run last, so that they take no CPU time from the other tests.
	t.Run("kubernetes", func(t *testing.T) { env.testKubernetesBaseline(t, r) })
	r.publish(t)
}

// testProtectedService injects all faults into one service that Rollcall protects.
func (env *testEnv) testProtectedService(t *testing.T, r *servicesReport, protocol service.Protocol) {
	s := env.deployProtectedService(t, protocol, v1alpha1.DivertEndpointSlice)
	for _, c := range serviceFaults {
		s.runServiceScenario(t, r, c.name, func(s *serviceScenario) { s.testHang(c) })
	}
	if protocol == service.HTTP {
		s.runServiceScenario(t, r, "all three overloaded by load", func(s *serviceScenario) { s.testFlood(r) })
		labelled := env.deployProtectedService(t, protocol, v1alpha1.DivertLabel)
		labelled.runServiceScenario(t, r, "stopped, with the label", func(s *serviceScenario) { s.testHang(serviceFaults[0]) })
		gated := env.deployProtectedService(t, protocol, v1alpha1.DivertReadinessGate)
		gated.runServiceScenario(t, r, "stopped, with a readiness gate", func(s *serviceScenario) { s.testHang(serviceFaults[0]) })
	}
	if protocol != service.WebSocket { // The result would be the same as for gRPC, which is a stream, too.
		s.runServiceScenario(t, r, "stopped, and Rollcall only looks on", func(s *serviceScenario) { s.testHangWithFailoverOff(serviceFaults[0].injector) })
	}
}

// hangInjector returns a function that makes a pod hang, and a function that repairs the pod.
type hangInjector func(t *testing.T, s *testService, pod *corev1.Pod) (inject, repair func())

// serviceFault is a way in which a pod of a service fails.
type serviceFault struct {
	name     string
	injector hangInjector
	// finishesRequests is true if the pod keeps finishing requests during the fault.
	finishesRequests bool
	// neverIdle is true if the pod answers so late that its connections are never idle. Rollcall doesn't close those
	// while the pod finishes requests, so the Failover need not end.
	neverIdle bool
}

var serviceFaults = []serviceFault{
	{name: "stopped", injector: func(t *testing.T, s *testService, pod *corev1.Pod) (inject, repair func()) {
		return func() { s.signalPod(t, pod, "STOP") }, func() { s.signalPod(t, pod, "CONT") }
	}},
	{name: "deadlocked", injector: serverModeInjector(service.ModeDeadlocked)},
	// This pod finishes nothing in the first 5 s, which is longer than sever.after.
	{name: "answers in 5 s", injector: serverModeInjector(service.ModeSlow), neverIdle: true},
	{name: "accepts no more", injector: serverModeInjector(service.ModeNotAccepting), finishesRequests: true},
	{name: "has 2 % of a CPU", finishesRequests: true, neverIdle: true, injector: func(t *testing.T, s *testService, pod *corev1.Pod) (inject, repair func()) {
		return func() { s.setWorkFactor(t, pod, starvedWorkFactor); s.setCPUQuota(t, pod, 20_000) }, func() { s.setCPUQuota(t, pod, 0); s.setWorkFactor(t, pod, 1) }
	}},
}

func serverModeInjector(m service.ServerMode) hangInjector {
	return func(t *testing.T, s *testService, pod *corev1.Pod) (inject, repair func()) {
		return func() { s.setServerMode(t, pod, m) }, func() { s.setServerMode(t, pod, service.ModeHealthy) }
	}
}

// starvedWorkFactor multiplies the work that a pod does for each answer, while it has only 2 % of a CPU. With the
// usual work, 2 % would be about enough for 100 clients.
const starvedWorkFactor = 8

// setWorkFactor multiplies the work that a pod does for each answer.
func (s *testService) setWorkFactor(t *testing.T, pod *corev1.Pod, times int) {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	if err := s.sendControlCommand(ctx, pod.Name, "work", strconv.Itoa(times)); err != nil {
		t.Fatal(err)
	}
}

// setCPUQuota limits the CPU time of a pod, in microseconds per second. 0 removes the limit.
func (s *testService) setCPUQuota(t *testing.T, pod *corev1.Pod, microseconds int) {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	if err := fault.SetCPUQuota(ctx, s.faults, pod.Spec.NodeName, mustContainerID(t, pod), microseconds); err != nil {
		t.Fatal(err)
	}
}

// testHang makes a pod fail. Rollcall must take it out of service, without disturbing the clients of other pods. Unless the
// pod is busy with them, its clients must get answers from other pods.
func (s *serviceScenario) testHang(c serviceFault) {
	inject, repair := c.injector(s.t, s.svc, s.victim)
	s.markFaultStarted()
	resume := s.injectFault(inject, repair)
	f := s.waitForFailoverDecision()
	s.result.DetectedAfter, s.result.DecidedAfter = s.formatSinceFault(f.Spec.DetectedAt), s.formatSinceFault(f.Status.DecidedAt)
	s.waitFor(s.victim.Name+" to be out of service", 10*time.Second, func() (bool, error) {
		routed, err := s.svc.routedPods(s.t.Context())
		return err == nil && !slices.Contains(routed, s.victim.Name), errors.Join(err, fmt.Errorf("the Service routes to %q", routed))
	})
	if c.finishesRequests && time.Since(s.faultStartedAt) < connectionsKeptDuration {
		s.holdFaultFor(connectionsKeptDuration)
		if n := brokenConnectionsByPod(s.clientRecords())[s.victim.Name]; n > 0 {
			s.fail("%d connections were closed within %s, although the pod finishes requests", n, formatSeconds(time.Since(s.faultStartedAt)))
		}
	}
	if !c.neverIdle {
		s.waitForVictimClientsRecovered(time.Minute)
	}
	s.waitFor("the Failover to end", time.Minute, func() (bool, error) {
		now, err := s.victimFailover()
		if err != nil {
			return false, err
		}
		f = now
		return f.Status.CompletedAt != nil || c.neverIdle && time.Since(s.faultStartedAt) > maxBusyFaultDuration, fmt.Errorf("the status of %s is %+v", f.Name, f.Status)
	})
	if f.Status.CompletedAt != nil {
		s.holdFaultFor(max(minFaultDuration, f.Status.CompletedAt.Sub(s.faultStartedAt)+severReportDelay))
	}
	f, err := s.victimFailover()
	s.must(err)
	s.noteServiceFailover(f)
	s.noteVictimReadiness()
	s.checkClientImpact()
	resume()
}

// testHangWithFailoverOff makes a pod hang while Rollcall's failover is switched off.
func (s *serviceScenario) testHangWithFailoverOff(injector hangInjector) {
	s.must(s.svc.setFailoverMode(s.t.Context(), v1alpha1.ModeOff))
	enableFailover := sync.OnceFunc(func() {
		ctx, cancel := cleanupContext(s.t)
		defer cancel()
		s.must(s.svc.setFailoverMode(ctx, v1alpha1.ModeAutomatic))
	})
	s.t.Cleanup(enableFailover)
	inject, repair := injector(s.t, s.svc, s.victim)
	s.markFaultStarted()
	resume := s.injectFault(inject, repair)
	s.holdFaultFor(serverStopDuration)
	s.result.Failovers = append(s.result.Failovers, "Off")
	s.noteVictimReadiness()
	s.checkClientImpact()
	resume()
	// Switch failover on only after the pod has recovered. Otherwise Rollcall would move the clients now.
	s.must(s.svc.waitUntilHealthy(s.t.Context()))
	enableFailover()
}
