package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// A flood is more load than all three pods of a service can handle.
const (
	// floodClients is the number of additional clients, and floodUnits the work that each answer costs.
	floodClients, floodUnits = 60, 2000
	// floodQuota limits the CPU of a pod, in microseconds per second. floodCPU is the same limit, in
	// the notation of Kubernetes.
	floodQuota, floodCPU = 200_000, "200m"
)

// toll counts the effects of a flood: restarts, closed connections, failed requests and answers.
type toll struct{ Restarts, Ended, Failed, Answered int }

// tollOf compares the clients before and after a flood.
func tollOf(before, after []service.ClientRecord) toll {
	a, b := sum(before), sum(after)
	return toll{Ended: b.Ended - a.Ended, Failed: b.Failed - a.Failed, Answered: b.Answered - a.Answered}
}

func sum(all []service.ClientRecord) (t toll) {
	for _, c := range all {
		t.Failed += c.Failures
		for _, n := range c.BrokenConnsByPod {
			t.Ended += n
		}
		for _, n := range c.AnswersByPod {
			t.Answered += n
		}
	}
	return t
}

// flood returns the name of the pod with the additional clients.
func (s *served) flood() string { return s.Name + "-flood" }

// flood overloads all pods of the service. Rollcall must not move clients, because no pod has free
// capacity.
func (s *serviceScene) flood(r *servicesReport) {
	s.victim, s.line.On = nil, serviceClients // No pod may lose its connections.
	before := s.clients()
	s.begin()
	stop := s.fault(func() {
		for i := range s.svc.pods {
			s.svc.quota(s.t, &s.svc.pods[i], floodQuota)
		}
		s.must(s.apply(s.t.Context(), s.svc.clientsPod(s.svc.flood(), floodClients, floodUnits)))
	}, func() {
		ctx, cancel := lasting(s.t)
		defer cancel()
		s.must(s.svc.delete(ctx, s.svc.flood()))
		for i := range s.svc.pods {
			s.svc.quota(s.t, &s.svc.pods[i], 0)
		}
	})
	var why string
	said := s.await("Rollcall to say why it moves no clients", time.Minute, func() (bool, error) {
		var err error
		why, err = s.held()
		return why != "", err
	})
	s.line.Answered = fmt.Sprintf("%s after %s", why, seconds(said))
	s.lasts(stoppedFor)
	list, err := s.allFailovers()
	s.must(err)
	for i := range list {
		s.note(&list[i])
		if st := list[i].Status; st.Severed != nil && st.Severed.Connections > 0 {
			s.t.Errorf("Failover %s closed %d connections, want none", list[i].Name, st.Severed.Connections)
		}
	}
	if len(list) == 0 {
		s.line.Failovers = append(s.line.Failovers, "none")
	}
	s.spared()
	cost := tollOf(before, s.clients())
	cost.Restarts, err = s.svc.restarts(s.t.Context())
	s.must(err)
	r.addToll("Rollcall: "+why, cost)
	stop()
}

// floodPlain overloads a service that Rollcall doesn't watch. Its liveness probe reacts quickly.
func (w *world) floodPlain(t *testing.T, r *servicesReport) {
	kind := probeKinds[len(probeKinds)-1]
	over := w.turns(t)
	s := w.deploy(t, workload{Namespace: plainNamespace, Name: "flooded", Speech: service.HTTP, CPU: floodCPU, Probes: kind.yaml})
	s.await(t)
	w.fresh(t, serviceClients, 0, s)
	over()
	s.calm(t, serviceClients, plainCalm)
	over = w.turns(t)
	s.calm(t, serviceClients, plainCalm)
	before, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	t.Cleanup(func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.delete(ctx, s.flood(), s.crowd()); err != nil {
			t.Error(err)
		}
		over()
	})
	if err := w.apply(t.Context(), s.clientsPod(s.flood(), floodClients, floodUnits)); err != nil {
		t.Fatal(err)
	}
	if err := pause(t.Context(), stoppedFor-time.Since(began)); err != nil {
		t.Fatal(err)
	}
	after, err := s.ask(t.Context(), s.crowd())
	if err != nil {
		t.Fatal(err)
	}
	cost := tollOf(before, after)
	if cost.Restarts, err = s.restarts(t.Context()); err != nil {
		t.Fatal(err)
	}
	if cost.Failed == 0 {
		t.Error("no request failed, so the service was not overloaded")
	}
	r.addToll("plain Kubernetes: "+kind.what, cost)
}
