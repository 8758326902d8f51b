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

// serviceScenario is the test of one fault of a service.
type serviceScenario struct {
	*faultScenario
	svc             *testService
	victim          *corev1.Pod // the pod with the fault
	victimClientIDs []int
	// recoveredAfter is the time until most of the victim's clients had answers again. It is nil until the
	// test has seen that.
	recoveredAfter *time.Duration
	result         serviceResult
}

// runServiceScenario runs the test of one fault with new clients. f injects the fault and repairs it.
// Everything must be healthy before and afterwards. Other tests inject no faults during this time.
func (s *testService) runServiceScenario(t *testing.T, r *servicesReport, name string, f func(*serviceScenario)) {
	t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
		sc := &serviceScenario{
			faultScenario: &faultScenario{testEnv: s.testEnv, t: t, name: string(s.Protocol) + " " + name, faultStartedAt: time.Now()},
			svc:           s,
			result:        serviceResult{Service: string(s.Protocol), Fault: name},
		}
		started := time.Now()
		defer func() { sc.saveServiceResults(r) }()
		unlock := sc.prepareClientsAndVictim()
		f(sc)
		if err := s.waitUntilHealthy(t.Context()); err != nil {
			t.Errorf("not everything is healthy again: %v", err)
		} else {
			sc.result.HealthyAgainAfter = formatSeconds(time.Since(sc.repairedAt))
		}
		unlock()
		sc.expectNoOtherNodeDead(started)
	})
}

// stableBeforeFault is how long every client must get answers without failures before a fault begins. The severers
// count connections every 30 s, and report a new number a few seconds later.
const stableBeforeFault = 36 * time.Second

// prepareClientsAndVictim starts new clients, waits until no other test makes a fault, and chooses the victim.
func (s *serviceScenario) prepareClientsAndVictim() (unlock func()) {
	s.t.Helper()
	s.must(s.svc.waitUntilHealthy(s.t.Context()))
	unlock = s.lockFaults(s.t)
	s.replaceClients(s.t, serviceClients, 0, s.svc)
	unlock() // Other tests may inject faults while this one waits for stable clients.
	s.must(sleep(s.t.Context(), stableBeforeFault))
	s.svc.waitUntilClientsStable(s.t, serviceClients, stableBeforeFault)
	unlock = s.lockFaults(s.t)
	s.svc.waitUntilClientsStable(s.t, serviceClients, stableBeforeFault)
	if closed := brokenConnectionsByPod(s.clientRecords()); len(closed) > 0 {
		s.fail("connections were closed before the fault. By pod: %v", closed)
	}
	s.victim, s.victimClientIDs = s.svc.chooseVictim(s.t)
	s.result.VictimClients = len(s.victimClientIDs)
	return unlock
}

// clientRecords fetches the current records of all clients.
func (s *serviceScenario) clientRecords() []service.ClientRecord {
	s.t.Helper()
	all, err := s.svc.fetchClientRecords(s.t.Context(), s.svc.clientsPodName())
	s.must(err)
	return all
}

// brokenConnectionsByPod returns how many connections to each pod have ended, if their client didn't close them.
func brokenConnectionsByPod(all []service.ClientRecord) map[string]int {
	byPod := map[string]int{}
	for _, c := range all {
		for pod, n := range c.BrokenConnsByPod {
			byPod[pod] += n
		}
	}
	return byPod
}

// waitForVictimClientsRecovered waits until most of the victim's clients have answers again.
func (s *serviceScenario) waitForVictimClientsRecovered(timeout time.Duration) {
	s.t.Helper()
	s.waitFor("its clients to have answers again", timeout, func() (bool, error) {
		all, err := s.svc.fetchClientRecords(s.t.Context(), s.svc.clientsPodName())
		if err != nil {
			return false, err
		}
		s.noteRecovery(all, time.Now())
		return s.recoveredAfter != nil, fmt.Errorf("less than %.0f %% of %d clients have", 100*requiredRecoveredShare, len(s.victimClientIDs))
	})
}

// noteRecovery records when most of the victim's clients had answers again, if they have. Otherwise it keeps what an
// earlier snapshot has shown.
func (s *serviceScenario) noteRecovery(all []service.ClientRecord, now time.Time) {
	if took, ok := service.TimeToRecover(clientsWithIDs(all, s.victimClientIDs), s.victim.Name, requiredRecoveredShare, s.faultStartedAt, now); ok {
		s.recoveredAfter = &took
	}
}

// checkClientImpact records when the victim's clients had answers again, and how many connections were closed. The test
// fails if a healthy pod lost connections.
func (s *serviceScenario) checkClientImpact() {
	s.t.Helper()
	all, now := s.clientRecords(), time.Now()
	if s.victim != nil {
		if s.noteRecovery(all, now); s.recoveredAfter != nil {
			s.result.RecoveredAfter = formatSeconds(*s.recoveredAfter)
		} else {
			s.result.RecoveredAfter = "not within " + formatSeconds(now.Sub(s.faultStartedAt))
		}
	}
	for pod, n := range brokenConnectionsByPod(all) {
		switch {
		case pod == "":
			s.result.ClosedToUnknownPods += n
		case s.victim != nil && pod == s.victim.Name:
			s.result.ClosedToVictim += n
		default:
			s.result.ClosedToOtherPods += n
		}
	}
	if s.result.ClosedToOtherPods > 0 {
		s.fail("%d connections to healthy pods were closed", s.result.ClosedToOtherPods)
	}
}

// failoversSinceFault lists the service's Failovers since the fault began.
func (s *serviceScenario) failoversSinceFault() ([]v1alpha1.Failover, error) {
	var list v1alpha1.FailoverList
	if err := s.api.List(s.t.Context(), &list, client.InNamespace(s.svc.Namespace)); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(f v1alpha1.Failover) bool { return f.CreationTimestamp.Add(time.Second).Before(s.faultStartedAt) }), nil
}

func (s *serviceScenario) victimFailover() (*v1alpha1.Failover, error) {
	list, err := s.failoversSinceFault()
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

// waitForFailoverDecision waits until Rollcall has decided to move the victim's clients, and returns the Failover.
func (s *serviceScenario) waitForFailoverDecision() *v1alpha1.Failover {
	s.t.Helper()
	var f *v1alpha1.Failover
	s.waitFor("a Failover of "+s.victim.Name, time.Minute, func() (bool, error) {
		var err error
		if f, err = s.victimFailover(); err != nil {
			return false, err
		}
		return f.Status.DecidedAt != nil, fmt.Errorf("the status of %s is %+v", f.Name, f.Status)
	})
	return f
}

// formatSinceFault returns the time from the fault until at, or "?" if at is nil.
func (s *serviceScenario) formatSinceFault(at *metav1.MicroTime) string {
	if at == nil {
		return "?"
	}
	return formatSeconds(at.Sub(s.faultStartedAt))
}

// failoverBlockedReason returns why Rollcall moves no clients. It returns an error if there is no reason in the status.
func (s *serviceScenario) failoverBlockedReason() (string, error) {
	p, err := s.svc.getPresence(s.t.Context())
	if err != nil {
		return "", err
	}
	if c := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionFrozen); c != nil && c.Status == metav1.ConditionTrue {
		return "failover stopped (" + c.Reason + ")", nil
	}
	list, err := s.failoversSinceFault()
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

// noteServiceFailover adds the result of a Failover to the table.
func (s *serviceScenario) noteServiceFailover(f *v1alpha1.Failover) {
	st := f.Status
	state := "?"
	if c := meta.FindStatusCondition(st.Conditions, v1alpha1.ConditionProcessing); c != nil {
		state = c.Reason
	}
	severed := "no report of the severer"
	if st.Severed != nil {
		severed = fmt.Sprintf("%d severed", st.Severed.Connections)
	}
	s.result.Failovers = append(s.result.Failovers, fmt.Sprintf("%s %s: %s, %d moved, %d pending, ended after %s", f.Spec.Reason, state, severed, st.Moved, st.Pending, s.formatSinceFault(st.CompletedAt)))
}

// noteVictimReadiness records when the readiness probe of the victim failed.
func (s *serviceScenario) noteVictimReadiness() {
	text := "stayed Ready"
	at := s.timeline.firstMatchAt(s.faultStartedAt, kindPod, s.victim.Name, func(r tableRow) bool { return r["Ready"] != "true" })
	if !at.IsZero() {
		text = "not Ready after " + formatSeconds(at.Sub(s.faultStartedAt))
	}
	s.result.ReadinessOutcome = text
}

// saveServiceResults writes the results into a file.
func (s *serviceScenario) saveServiceResults(r *servicesReport) {
	s.result.FailureMessage = s.failureSummary()
	r.add(s.result)
	s.t.Log("\n" + s.result.text())
	ctx, cancel := cleanupContext(s.t)
	defer cancel()
	objects, err := s.runCommand(ctx, "", s.kubectl, "get", "presences,failovers,endpointslices,pods", "--namespace", s.svc.Namespace, "--output=yaml", "--show-managed-fields=false")
	if err != nil {
		s.t.Log(err)
	}
	var clients []byte
	if all, err := s.svc.fetchClientRecords(ctx, s.svc.clientsPodName()); err != nil {
		s.t.Log(err)
	} else if clients, err = json.Marshal(all); err != nil {
		s.t.Error(err)
	}
	text := fmt.Sprintf("%s\nfault of %s at %s, repaired %s later\n%s\n%s\n%s\n", s.result.text(), victimName(s.victim), s.faultStartedAt.UTC().Format(time.RFC3339Nano),
		s.repairedAt.Sub(s.faultStartedAt).Round(time.Millisecond), s.timeline.text(s.faultStartedAt), clients, objects)
	name := filepath.Join(*outputDir, "services-"+strings.ReplaceAll(s.name, " ", "-")+".txt")
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		s.t.Error(err)
	}
	if s.t.Failed() {
		s.saveAllLogs()
	}
}

func victimName(p *corev1.Pod) string {
	if p == nil {
		return "all pods"
	}
	return p.Name
}
