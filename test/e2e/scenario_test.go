package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// readyTimeout limits how long it may take until everything is Ready. After a power-off, a node has to
// start its pods again. Kubernetes waits longer before each restart of the same container.
const readyTimeout = 5 * time.Minute

// faultScenario is the test of one fault, with its results.
type faultScenario struct {
	*testEnv
	t                          *testing.T
	name                       string
	faultStartedAt, repairedAt time.Time
	// allowedDeadNode is the name of the only node that may become Dead. It is empty if none may.
	allowedDeadNode string
	// excuseOfflineClients removes the events of the clients that were rightly marked offline. It is nil if none may be.
	excuseOfflineClients func()
	// failureMessages are the test's errors, for the table.
	failureMessages []string
	result          faultResult
	// offlineCountsBefore is how many clients each controller had marked offline before the fault.
	offlineCountsBefore map[string]float64
}

// runScenario runs the test of one fault. f injects the fault and repairs it. Everything must be Ready before
// and afterwards, and no client may be marked offline.
func (env *testEnv) runScenario(t *testing.T, name string, f func(t *testing.T, s *faultScenario)) {
	t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
		s := &faultScenario{testEnv: env, t: t, name: name, faultStartedAt: time.Now(), result: faultResult{Fault: name}}
		started := s.faultStartedAt
		defer func() { s.saveResults(started) }()
		if err := env.waitUntilAllReady(t.Context()); err != nil {
			s.must(fmt.Errorf("not everything was Ready before: %w", err))
		}
		s.offlineCountsBefore = s.offlineCountsByController()
		s.markFaultStarted()
		started = s.faultStartedAt
		f(t, s)
		if s.repairedAt.IsZero() {
			s.repairedAt = time.Now()
		}
		if err := env.waitUntilAllReady(t.Context()); err != nil {
			s.fail("not everything is Ready again: %v", err)
		} else {
			s.result.ReadyAgainAfter = formatSeconds(time.Since(s.repairedAt))
		}
		if s.excuseOfflineClients != nil {
			s.excuseOfflineClients()
		}
		s.expectNoClientOffline(started)
		s.expectNoOtherNodeDead(started)
		s.expectReplayMatches()
	})
}

func (s *faultScenario) markFaultStarted() { s.faultStartedAt = time.Now() }

func (s *faultScenario) markRepaired() { s.repairedAt = time.Now() }

// must ends the test if err isn't nil.
func (s *faultScenario) must(err error) {
	s.t.Helper()
	if err != nil {
		s.fail("%v", err)
		s.t.FailNow()
	}
}

// fail marks the test as failed, and adds the message to the table.
func (s *faultScenario) fail(format string, args ...any) {
	s.t.Helper()
	s.t.Errorf(format, args...)
	s.failureMessages = append(s.failureMessages, fmt.Sprintf(format, args...))
}

// failureSummary returns the errors for the table, or an empty string if the test has passed.
func (s *faultScenario) failureSummary() string {
	if !s.t.Failed() {
		return ""
	}
	return strings.Join(strings.Fields("**FAILED** "+strings.Join(s.failureMessages, "; ")), " ")
}

// waitFor waits until done returns true, and returns the time since the fault began. If that takes longer
// than timeout, the test fails.
func (s *faultScenario) waitFor(what string, timeout time.Duration, done func() (bool, error)) time.Duration {
	s.t.Helper()
	s.must(poll(s.t.Context(), what, timeout, done))
	return time.Since(s.faultStartedAt)
}

// waitForRow waits until the timeline has a row with these columns. It returns the time from the fault until
// the row appeared.
func (s *faultScenario) waitForRow(kind, name string, timeout time.Duration, columns tableRow) time.Duration {
	s.t.Helper()
	match := func(r tableRow) bool {
		for c, value := range columns {
			if r[c] != value {
				return false
			}
		}
		return true
	}
	s.waitFor(fmt.Sprintf("%s %s to show %v", kind, name, columns), timeout, func() (bool, error) {
		if s.timeline.firstMatchAt(s.faultStartedAt, kind, name, match).IsZero() {
			return false, fmt.Errorf("it shows %v", s.timeline.currentRow(kind, name))
		}
		return true, nil
	})
	return s.timeline.firstMatchAt(s.faultStartedAt, kind, name, match).Sub(s.faultStartedAt)
}

// latestFailover returns the newest Failover of a server since the fault began. It ignores those that only
// return clients or balance the load.
func (s *faultScenario) latestFailover(server string) (*v1alpha1.Failover, error) {
	var list v1alpha1.FailoverList
	if err := s.api.List(s.t.Context(), &list, client.InNamespace(rollcallNamespace)); err != nil {
		return nil, err
	}
	var found *v1alpha1.Failover
	for i := range list.Items {
		f := &list.Items[i]
		if f.Spec.Server != server || f.CreationTimestamp.Add(time.Second).Before(s.faultStartedAt) || f.Spec.Reason == v1alpha1.FailoverReturned || f.Spec.Reason == v1alpha1.FailoverRebalance {
			continue
		}
		if found == nil || found.CreationTimestamp.Before(&f.CreationTimestamp) {
			found = f
		}
	}
	if found == nil {
		return nil, fmt.Errorf("there is no Failover of %s", server)
	}
	return found, nil
}

// waitForClientsMoved waits until a server's Failover has ended and all its clients have moved. It records the
// result. Clients that the Failover counts as lost are no error here, because agents are among them.
// expectNoClientOffline checks in etcd that no client went offline.
func (s *faultScenario) waitForClientsMoved(server string, timeout time.Duration) {
	s.t.Helper()
	var f *v1alpha1.Failover
	movedAfter := s.waitFor("the clients of "+server+" to move", timeout, func() (bool, error) {
		if n := s.sessions.onlineCount(server); n > 0 {
			f, err := s.latestFailover(server)
			if err != nil {
				return false, err
			}
			return false, fmt.Errorf("%d clients are still there, for example %v; the status of %s is %+v, the order to the severer %+v, its report %+v", n, s.sessions.describeOnlineClients(server),
				f.Name, f.Status, f.Status.Sever, f.Status.Severed)
		}
		n := s.sessions.onlineCount("")
		return n == s.heartbeatClients.wantOnline, fmt.Errorf("%d of %d clients are online", n, s.heartbeatClients.wantOnline)
	})
	s.waitFor("a Failover of "+server+" to end", timeout, func() (bool, error) {
		var err error
		if f, err = s.latestFailover(server); err != nil {
			return false, err
		}
		return f.Status.CompletedAt != nil, fmt.Errorf("the status of %s is %+v", f.Name, f.Status)
	})
	s.noteFailover(f)
	s.result.addObservation("all clients moved after %s", formatSeconds(movedAfter))
}

// noteFailover adds the result of a Failover to the table.
func (s *faultScenario) noteFailover(f *v1alpha1.Failover) {
	st := f.Status
	state := ""
	for _, c := range st.Conditions {
		if c.Type == v1alpha1.ConditionProcessing {
			state = c.Reason
		}
	}
	text := fmt.Sprintf("%s %s: %d moved (%d by a directive, %d on their own, %d severed), %d lost", f.Spec.Reason, state, st.Moved,
		st.MovedBy.Directive, st.MovedBy.OwnTimeout, st.MovedBy.Severed, st.Lost)
	if st.DecidedAt != nil {
		text += ", decided after " + formatSeconds(st.DecidedAt.Sub(s.faultStartedAt))
	}
	if st.FirstMovedAt != nil {
		text += ", first moved after " + formatSeconds(st.FirstMovedAt.Sub(s.faultStartedAt))
	}
	if st.CompletedAt != nil {
		text += ", ended after " + formatSeconds(st.CompletedAt.Sub(s.faultStartedAt))
	}
	s.result.Failovers = append(s.result.Failovers, text)
}

// expectNoFailover checks that the fault caused no Failover.
func (s *faultScenario) expectNoFailover() {
	s.t.Helper()
	for _, c := range s.timeline.changesSince(s.faultStartedAt) {
		if c.kind == kindFailover && c.tableRow != nil && c.tableRow["Reason"] != "Rebalance" && c.tableRow["Reason"] != "Returned" {
			s.fail("there must be no Failover, but there is %s: %v", c.name, c.tableRow)
			return
		}
	}
	s.result.Failovers = append(s.result.Failovers, "none")
}

// expectColumnAlwaysZero checks that a column of a Presence, such as "Dead", has always been 0 since the fault began.
func (s *faultScenario) expectColumnAlwaysZero(presence, column string) {
	s.t.Helper()
	at := s.timeline.firstMatchAt(s.faultStartedAt, kindPresence, presence, func(r tableRow) bool { return r[column] != "" && r[column] != "0" })
	if !at.IsZero() {
		s.fail("presence %s counted a member as %s after %s", presence, column, formatSeconds(at.Sub(s.faultStartedAt)))
	}
}

// offlineCountsByController returns how many clients each controller has marked offline, from the controllers' metrics.
func (s *faultScenario) offlineCountsByController() map[string]float64 {
	s.t.Helper()
	pods, err := s.componentPods(s.t.Context(), "controller")
	s.must(err)
	counts := map[string]float64{}
	for i := range pods {
		count, err := s.scrapeMetric(s.t.Context(), pods[i].Name, "rollcall_orphans_offline_total")
		s.must(err)
		// The counter starts at 0 after a restart, so the key identifies the process.
		counts[fmt.Sprintf("%s (%s, restart %d)", pods[i].Name, pods[i].UID, restartCount(&pods[i]))] = count
	}
	return counts
}

// expectNoClientOffline checks that no client was marked offline, both in etcd and in the controllers' metrics.
// All clients are running during the whole test.
func (s *faultScenario) expectNoClientOffline(from time.Time) {
	s.t.Helper()
	offline := s.sessions.describeOfflineSince(from)
	s.result.WronglyOffline = len(offline)
	if len(offline) > 0 {
		s.fail("%d running clients were marked offline:\n%s", len(offline), strings.Join(offline[:min(10, len(offline))], "\n"))
	}
	for name, count := range s.offlineCountsByController() {
		if grown := count - s.offlineCountsBefore[name]; grown > 0 {
			s.fail("controller %s marked %v clients offline", name, grown)
		}
	}
}

// expectNoOtherNodeDead checks that no node became Dead, except the one that the test made unreachable.
func (s *faultScenario) expectNoOtherNodeDead(from time.Time) {
	s.t.Helper()
	for _, node := range nodesEverDead(s.timeline.changesSince(from)) {
		if node != s.allowedDeadNode {
			s.fail("node %s was Dead, but only this node may be: %q", node, s.allowedDeadNode)
		}
	}
}

// saveResults writes the results into a file.
func (s *faultScenario) saveResults(started time.Time) {
	events, err := s.heartbeatClients.countSDKEvents(context.WithoutCancel(s.t.Context()), sdkPodName, started)
	if err != nil {
		s.t.Logf("The log of the SDK clients is missing in the results: %v", err)
	}
	s.result.FailureMessage = s.failureSummary()
	s.report.results = append(s.report.results, s.result)
	text := fmt.Sprintf("%s\nfault at %s, repaired %s later\n%s\nevents of the SDK clients: %v\nwrongly offline: %q\n", s.result.text(),
		s.faultStartedAt.UTC().Format(time.RFC3339Nano), s.repairedAt.Sub(s.faultStartedAt).Round(time.Millisecond), s.timeline.text(s.faultStartedAt), events, s.sessions.describeOfflineSince(started))
	s.t.Log("\n" + s.result.text())
	name := filepath.Join(*outputDir, strings.ReplaceAll(s.name, " ", "-")+".txt")
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		s.t.Error(err)
	}
	if s.t.Failed() {
		s.saveAllLogs()
	}
}

// saveAllLogs writes the logs of Rollcall's pods and of the clients into files.
func (s *faultScenario) saveAllLogs() {
	ctx, cancel := cleanupContext(s.t)
	defer cancel()
	for _, component := range []string{"controller", "server", "agent", "sever", "etcd"} {
		pods, err := s.componentPods(ctx, component)
		if err != nil {
			s.t.Log(err)
			return
		}
		s.savePodLogs(ctx, pods)
	}
	clients, err := s.kube.CoreV1().Pods(clientsNamespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		s.t.Log(err)
		return
	}
	s.savePodLogs(ctx, clients.Items)
}

func (s *faultScenario) savePodLogs(ctx context.Context, pods []corev1.Pod) {
	for i := range pods {
		for _, previous := range []bool{true, false} {
			raw, err := s.kube.CoreV1().Pods(pods[i].Namespace).GetLogs(pods[i].Name, &corev1.PodLogOptions{Previous: previous, Timestamps: true}).DoRaw(ctx)
			if err != nil {
				continue // There is no previous container, or the node is down.
			}
			suffix := map[bool]string{true: ".previous", false: ""}[previous]
			name := filepath.Join(*outputDir, strings.ReplaceAll(s.name, " ", "-")+"."+pods[i].Name+suffix+".log")
			if err := os.WriteFile(name, raw, 0o644); err != nil {
				s.t.Log(err)
			}
		}
	}
}

func formatSeconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
