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
	// faultFor is how long a fault lasts at least.
	faultFor = 15 * time.Second
	// slowFor is how long a fault lasts at most if the pod may keep its clients.
	slowFor = 45 * time.Second
	// untouchedFor is how long a pod that finishes requests must keep all its connections. Rollcall closes idle
	// ones after three times sever.after.
	untouchedFor = 3*fixedSeverAfter - 2*time.Second
	// countedFor is how long a fault lasts after its Failover has ended. Then the severer reports how many
	// connections it has closed in total.
	countedFor = 4 * time.Second
	// answeredShare is the share of the victim's clients that must get answers again.
	answeredShare = 0.9
)

// speeches are the protocols of the services, in the order of the table.
var speeches = []service.Protocol{service.HTTP, service.GRPC, service.WebSocket}

// TestServices tests how Rollcall protects ordinary services, one for each protocol. In each service, one of
// three pods hangs in different ways. The services are prepared in parallel, but only one has a fault at a
// time. Another service stays healthy, and Rollcall must leave it alone. Then, to compare, the same faults happen
// in services without Rollcall.
func TestServices(t *testing.T) {
	w := givenCluster(t)
	needService(t)
	w.needFaults(t)
	w.small = *profile == "small"
	w.installWith(t, "--set", "agent.sever.enabled=true", "--set", "controller.readinessGates=true", "--set", "profile="+*profile)
	watching, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(stop)
	w.line = follow(watching, w)
	r := &servicesReport{}
	var others sync.WaitGroup
	for _, speech := range speeches {
		others.Go(func() { t.Run(string(speech), func(t *testing.T) { w.lookedAfter(t, r, speech) }) })
	}
	others.Go(func() { t.Run("adopt", w.adopted) })
	t.Run("bystander", func(t *testing.T) { w.bystander(t, others.Wait) })
	others.Wait()
	// These 12 pods come last, so that they take no CPU time from the others.
	t.Run("kubernetes", func(t *testing.T) { w.besideKubernetes(t, r) })
	r.write(t)
}

// lookedAfter makes all faults in one service that Rollcall protects.
func (w *world) lookedAfter(t *testing.T, r *servicesReport, speech service.Protocol) {
	s := w.serve(t, speech, v1alpha1.DivertEndpointSlice)
	for _, c := range serviceFaults {
		s.scene(t, r, c.name, func(s *serviceScene) { s.hang(c) })
	}
	if speech == service.HTTP {
		s.scene(t, r, "all three overloaded by load", func(s *serviceScene) { s.flood(r) })
		labelled := w.serve(t, speech, v1alpha1.DivertLabel)
		labelled.scene(t, r, "stopped, with the label", func(s *serviceScene) { s.hang(serviceFaults[0]) })
		gated := w.serve(t, speech, v1alpha1.DivertReadinessGate)
		gated.scene(t, r, "stopped, with a readiness gate", func(s *serviceScene) { s.hang(serviceFaults[0]) })
	}
	if speech != service.WebSocket { // The result would be the same as for gRPC, which is a stream, too.
		s.scene(t, r, "stopped, and Rollcall only looks on", func(s *serviceScene) { s.lookOn(serviceFaults[0].hang) })
	}
}

// hang returns a function that makes a pod hang, and one that repairs it.
type hang func(t *testing.T, s *served, pod *corev1.Pod) (do, mend func())

// serviceFault is a way in which a pod of a service fails.
type serviceFault struct {
	name string
	hang hang
	// progresses is true if the pod finishes requests all the time.
	progresses bool
	// busy is true if the pod answers so late that its connections are never idle. Rollcall doesn't close those
	// while the pod finishes requests, so the Failover need not end.
	busy bool
}

var serviceFaults = []serviceFault{
	{name: "stopped", hang: func(t *testing.T, s *served, pod *corev1.Pod) (do, mend func()) {
		return func() { s.signal(t, pod, "STOP") }, func() { s.signal(t, pod, "CONT") }
	}},
	{name: "deadlocked", hang: mode(service.ModeDeadlocked)},
	// This pod finishes nothing in the first 5 s, which is longer than sever.after.
	{name: "answers in 5 s", hang: mode(service.ModeSlow), busy: true},
	{name: "accepts no more", hang: mode(service.ModeNotAccepting), progresses: true},
	{name: "has 2 % of a CPU", progresses: true, busy: true, hang: func(t *testing.T, s *served, pod *corev1.Pod) (do, mend func()) {
		return func() { s.work(t, pod, starvedWork); s.quota(t, pod, 20_000) }, func() { s.quota(t, pod, 0); s.work(t, pod, 1) }
	}},
}

func mode(m service.Mode) hang {
	return func(t *testing.T, s *served, pod *corev1.Pod) (do, mend func()) {
		return func() { s.behave(t, pod, m) }, func() { s.behave(t, pod, service.ModeHealthy) }
	}
}

// starvedWork multiplies the work that a pod does for each answer, while it has only 2 % of a CPU. With the
// usual work, 2 % would be about enough for 100 clients.
const starvedWork = 8

// work multiplies the work that a pod does for each answer.
func (s *served) work(t *testing.T, pod *corev1.Pod, times int) {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	if err := s.tell(ctx, pod.Name, "work", strconv.Itoa(times)); err != nil {
		t.Fatal(err)
	}
}

// quota limits the CPU time of a pod, in microseconds per second. 0 removes the limit.
func (s *served) quota(t *testing.T, pod *corev1.Pod, microseconds int) {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	if err := fault.SetCPUQuota(ctx, s.faults, pod.Spec.NodeName, container(t, pod), microseconds); err != nil {
		t.Fatal(err)
	}
}

// hang makes a pod fail. Rollcall must take it out of service, without disturbing the clients of other pods. Unless the
// pod is busy with them, its clients must get answers from other pods.
func (s *serviceScene) hang(c serviceFault) {
	do, mend := c.hang(s.t, s.svc, s.victim)
	s.begin()
	resume := s.fault(do, mend)
	f := s.decided()
	s.line.Detected, s.line.Decided = s.after(f.Spec.DetectedAt), s.after(f.Status.DecidedAt)
	s.await(s.victim.Name+" to be out of service", 10*time.Second, func() (bool, error) {
		routed, err := s.svc.routed(s.t.Context())
		return err == nil && !slices.Contains(routed, s.victim.Name), errors.Join(err, fmt.Errorf("the Service routes to %q", routed))
	})
	if c.progresses && time.Since(s.began) < untouchedFor {
		s.lasts(untouchedFor)
		if n := closings(s.clients())[s.victim.Name]; n > 0 {
			s.fail("%d connections were closed within %s, although the pod finishes requests", n, seconds(time.Since(s.began)))
		}
	}
	if !c.busy {
		s.answered(time.Minute)
	}
	s.await("the Failover to end", time.Minute, func() (bool, error) {
		now, err := s.failover()
		if err != nil {
			return false, err
		}
		f = now
		return f.Status.CompletedAt != nil || c.busy && time.Since(s.began) > slowFor, fmt.Errorf("the status of %s is %+v", f.Name, f.Status)
	})
	if f.Status.CompletedAt != nil {
		s.lasts(max(faultFor, f.Status.CompletedAt.Sub(s.began)+countedFor))
	}
	f, err := s.failover()
	s.must(err)
	s.note(f)
	s.readiness()
	s.spared()
	resume()
}

// lookOn makes a pod hang while Rollcall's failover is switched off.
func (s *serviceScene) lookOn(hang hang) {
	s.must(s.svc.mode(s.t.Context(), v1alpha1.ModeOff))
	act := sync.OnceFunc(func() {
		ctx, cancel := lasting(s.t)
		defer cancel()
		s.must(s.svc.mode(ctx, v1alpha1.ModeAutomatic))
	})
	s.t.Cleanup(act)
	do, mend := hang(s.t, s.svc, s.victim)
	s.begin()
	resume := s.fault(do, mend)
	s.lasts(stoppedFor)
	s.line.Failovers = append(s.line.Failovers, "Off")
	s.readiness()
	s.spared()
	resume()
	// Switch failover on only after the pod has recovered. Otherwise Rollcall would move the clients now.
	s.must(s.svc.allWell(s.t.Context()))
	act()
}
