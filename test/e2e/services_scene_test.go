package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// serviceScene is the test of one fault of a service.
type serviceScene struct {
	*scene
	svc    *served
	victim *corev1.Pod // the pod with the fault
	// on has the IDs of the victim's clients.
	on []int
	// recovered is after how long most of these clients had answers again. It is nil until the test has seen that.
	recovered *time.Duration
	line      serviceLine
}

// scene runs the test of one fault with new clients. f makes the fault and repairs it. Everything must be
// healthy before and afterwards. Other tests make no faults during this time.
func (s *served) scene(t *testing.T, r *servicesReport, name string, f func(*serviceScene)) {
	t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
		sc := &serviceScene{
			scene: &scene{world: s.world, t: t, name: string(s.Speech) + " " + name, began: time.Now()},
			svc:   s,
			line:  serviceLine{Service: string(s.Speech), Fault: name},
		}
		started := time.Now()
		defer func() { sc.keep(r) }()
		over := sc.come()
		f(sc)
		if err := s.allWell(t.Context()); err != nil {
			t.Errorf("not everything is healthy again: %v", err)
		} else {
			sc.line.Again = seconds(time.Since(sc.mended))
		}
		over()
		sc.onlyAwayWasDead(started)
	})
}

// calmBefore is how long every client must get answers without failures before a fault begins. The severers
// count connections every 30 s, and report a new number a few seconds later.
const calmBefore = 36 * time.Second

// come starts new clients, waits until no other test makes a fault, and chooses the victim.
func (s *serviceScene) come() (over func()) {
	s.t.Helper()
	s.must(s.svc.allWell(s.t.Context()))
	over = s.turns(s.t)
	s.fresh(s.t, serviceClients, 0, s.svc)
	over() // Other tests may make faults during the pause.
	s.must(pause(s.t.Context(), calmBefore))
	s.svc.calm(s.t, serviceClients, calmBefore)
	over = s.turns(s.t)
	s.svc.calm(s.t, serviceClients, calmBefore)
	if closed := closings(s.clients()); len(closed) > 0 {
		s.fail("connections were closed before the fault. By pod: %v", closed)
	}
	s.victim, s.on = s.svc.choose(s.t)
	s.line.On = len(s.on)
	return over
}

// clients asks all clients for their current state.
func (s *serviceScene) clients() []service.ClientRecord {
	s.t.Helper()
	all, err := s.svc.ask(s.t.Context(), s.svc.crowd())
	s.must(err)
	return all
}

// closings returns how many connections to each pod have ended, if their client didn't close them.
func closings(all []service.ClientRecord) map[string]int {
	of := map[string]int{}
	for _, c := range all {
		for pod, n := range c.BrokenConnsByPod {
			of[pod] += n
		}
	}
	return of
}

// answered waits until most of the victim's clients have answers again.
func (s *serviceScene) answered(limit time.Duration) {
	s.t.Helper()
	s.await("its clients to have answers again", limit, func() (bool, error) {
		all, err := s.svc.ask(s.t.Context(), s.svc.crowd())
		if err != nil {
			return false, err
		}
		s.noteRecovery(all, time.Now())
		return s.recovered != nil, fmt.Errorf("less than %.0f %% of %d clients have", 100*answeredShare, len(s.on))
	})
}

// noteRecovery records when most of the victim's clients had answers again, if they have. Otherwise it keeps what an
// earlier snapshot has shown.
func (s *serviceScene) noteRecovery(all []service.ClientRecord, now time.Time) {
	if took, ok := service.TimeToRecover(of(all, s.on), s.victim.Name, answeredShare, s.began, now); ok {
		s.recovered = &took
	}
}

// spared records when the victim's clients had answers again, and how many connections were closed. The test
// fails if a healthy pod lost connections.
func (s *serviceScene) spared() {
	s.t.Helper()
	all, now := s.clients(), time.Now()
	if s.victim != nil {
		if s.noteRecovery(all, now); s.recovered != nil {
			s.line.Answered = seconds(*s.recovered)
		} else {
			s.line.Answered = "not within " + seconds(now.Sub(s.began))
		}
	}
	for pod, n := range closings(all) {
		switch {
		case pod == "":
			s.line.Unknown += n
		case s.victim != nil && pod == s.victim.Name:
			s.line.Ended += n
		default:
			s.line.Wrongly += n
		}
	}
	if s.line.Wrongly > 0 {
		s.fail("%d connections to healthy pods were closed", s.line.Wrongly)
	}
}

// allFailovers lists the service's Failovers since the fault began.
func (s *serviceScene) allFailovers() ([]v1alpha1.Failover, error) {
	var list v1alpha1.FailoverList
	if err := s.api.List(s.t.Context(), &list, client.InNamespace(s.svc.Namespace)); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(f v1alpha1.Failover) bool { return f.CreationTimestamp.Add(time.Second).Before(s.began) }), nil
}

// failover returns the victim's Failover.
func (s *serviceScene) failover() (*v1alpha1.Failover, error) {
	list, err := s.allFailovers()
	if err != nil {
		return nil, err
	}
	for i := range list {
		if list[i].Spec.Server == s.victim.Name {
			return &list[i], nil
		}
	}
	return nil, fmt.Errorf("there is no Failover of %s", s.victim.Name)
}

// decided waits until Rollcall has decided to move the victim's clients, and returns the Failover.
func (s *serviceScene) decided() *v1alpha1.Failover {
	s.t.Helper()
	var f *v1alpha1.Failover
	s.await("a Failover of "+s.victim.Name, time.Minute, func() (bool, error) {
		var err error
		if f, err = s.failover(); err != nil {
			return false, err
		}
		return f.Status.DecidedAt != nil, fmt.Errorf("the status of %s is %+v", f.Name, f.Status)
	})
	return f
}

// after returns the time from the fault until at, or "?" if at is nil.
func (s *serviceScene) after(at *metav1.MicroTime) string {
	if at == nil {
		return "?"
	}
	return seconds(at.Sub(s.began))
}

// held returns why Rollcall moves no clients. It returns an error if there is no reason in the status.
func (s *serviceScene) held() (string, error) {
	p, err := s.svc.presence(s.t.Context())
	if err != nil {
		return "", err
	}
	if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionFrozen); c != nil && c.Status == metav1.ConditionTrue {
		return "failover stopped (" + c.Reason + ")", nil
	}
	list, err := s.allFailovers()
	if err != nil {
		return "", err
	}
	for i := range list {
		if c := meta.FindStatusCondition(list[i].Status.Conditions, v1alpha1.ConditionProcessing); c != nil && c.Reason == v1alpha1.ReasonNoHeadroom {
			return "Failover " + c.Reason, nil
		}
	}
	return "", fmt.Errorf("the status of the Presence is %q, %+v; there are %d Failovers", p.Status.Reason, p.Status.Counts, len(list))
}

// note adds the result of a Failover to the table.
func (s *serviceScene) note(f *v1alpha1.Failover) {
	st := f.Status
	state := "?"
	if c := meta.FindStatusCondition(st.Conditions, v1alpha1.ConditionProcessing); c != nil {
		state = c.Reason
	}
	severed := "no report of the severer"
	if st.Severed != nil {
		severed = fmt.Sprintf("%d severed", st.Severed.Connections)
	}
	s.line.Failovers = append(s.line.Failovers, fmt.Sprintf("%s %s: %s, %d moved, %d pending, ended after %s", f.Spec.Reason, state, severed, st.Moved, st.Pending, s.after(st.CompletedAt)))
}

// readiness records when the readiness probe of the victim failed.
func (s *serviceScene) readiness() {
	said := "stayed Ready"
	at := s.world.line.first(s.began, podReady, s.victim.Name, func(r row) bool { return r["Ready"] != "true" })
	if !at.IsZero() {
		said = "not Ready after " + seconds(at.Sub(s.began))
	}
	s.line.Readiness = said
}

// keep writes the results into a file.
func (s *serviceScene) keep(r *servicesReport) {
	s.line.Failed = s.failed()
	r.add(s.line)
	s.t.Log("\n" + s.line.text())
	ctx, cancel := lasting(s.t)
	defer cancel()
	objects, err := s.run(ctx, "", s.kubectl, "get", "presences,failovers,endpointslices,pods", "--namespace", s.svc.Namespace, "--output=yaml", "--show-managed-fields=false")
	if err != nil {
		s.t.Log(err)
	}
	var clients []byte
	if all, err := s.svc.ask(ctx, s.svc.crowd()); err != nil {
		s.t.Log(err)
	} else if clients, err = json.Marshal(all); err != nil {
		s.t.Error(err)
	}
	text := fmt.Sprintf("%s\nfault of %s at %s, repaired %s later\n%s\n%s\n%s\n", s.line.text(), nameOf(s.victim), s.began.UTC().Format(time.RFC3339Nano),
		s.mended.Sub(s.began).Round(time.Millisecond), s.world.line.text(s.began), clients, objects)
	name := filepath.Join(*output, "services-"+strings.ReplaceAll(s.name, " ", "-")+".txt")
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		s.t.Error(err)
	}
	if s.t.Failed() {
		s.logs()
	}
}

func nameOf(p *corev1.Pod) string {
	if p == nil {
		return "all pods"
	}
	return p.Name
}
