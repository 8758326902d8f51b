package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// etcdDownDuration is how long etcd stays down after all its members have stopped.
const etcdDownDuration = 20 * time.Second

// testLeaderKilled suspends a server, and kills the leading controller while it moves the clients.
func testLeaderKilled(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	victim := s.victimServer(t)
	leader, err := s.leaderPod(t.Context(), "controller")
	s.must(err)
	s.markFaultStarted()
	resume := s.injectFault(func() { s.signalPod(t, victim, "STOP") }, func() { s.signalPod(t, victim, "CONT") })
	s.waitFor("a Failover to be in progress", time.Minute, func() (bool, error) {
		f, err := s.latestFailover(victim.Name)
		if err != nil {
			return false, err
		}
		if f.Status.CompletedAt != nil {
			t.Fatalf("%s ended before the test could kill the leader", f.Name)
		}
		return true, nil
	})
	s.signalPod(t, leader, "KILL")
	s.result.addObservation("the leader was killed after %s", formatSeconds(time.Since(s.faultStartedAt)))
	newLeaderAfter := s.waitFor("another leader", time.Minute, func() (bool, error) {
		now, err := s.leaderPod(t.Context(), "controller")
		if err != nil {
			return false, err
		}
		return now.Name != leader.Name || restartCount(now) > restartCount(leader), fmt.Errorf("%s is still the leader", now.Name)
	})
	s.result.addObservation("another led after %s", formatSeconds(newLeaderAfter))
	s.waitForClientsMoved(victim.Name, 90*time.Second)
	s.result.addKubernetesReaction("-")
	resume()
	s.result.addObservation("after the server went on: HEALTHY again after %s", s.waitUntilPresenceHealthy(serversPresence))
}

// testEtcdLost kills one member of etcd, and then scales etcd down to 0 members.
func testEtcdLost(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	s.markFaultStarted()
	member := s.getRollcallPod(t, releaseName+"-etcd-0")
	s.signalPod(t, member, "KILL")
	s.waitFor("the member to be restarted", 2*time.Minute, func() (bool, error) {
		pod, err := s.kube.CoreV1().Pods(rollcallNamespace).Get(t.Context(), member.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		return restartCount(pod) > restartCount(member) && isPodReady(pod), fmt.Errorf("its status is %+v", pod.Status.ContainerStatuses)
	})
	s.noteServerStates()
	s.expectColumnAlwaysZero(serversPresence, "Dead")
	s.result.addObservation("one member: back after %s", formatSeconds(time.Since(s.faultStartedAt)))

	scaledDownAt := time.Now()
	scaleUp := s.injectFault(func() { s.scaleEtcd(t, 0) }, func() { s.scaleEtcd(t, 3) })
	s.waitFor("all members to end", 2*time.Minute, func() (bool, error) {
		members, err := s.componentPods(t.Context(), "etcd")
		return err == nil && len(members) == 0, fmt.Errorf("%d are left: %w", len(members), err)
	})
	s.must(sleep(t.Context(), etcdDownDuration))
	if at := s.timeline.firstMatchAt(scaledDownAt, kindPresence, serversPresence, func(r tableRow) bool { return r["Ready"] == "False" }); at.IsZero() {
		s.result.addObservation("all members: no status changed while etcd was down, because no controller leads")
	} else {
		s.result.addObservation("all members: READY False after %s", formatSeconds(at.Sub(scaledDownAt)))
	}
	scaleUp()
	s.waitFor("a member of etcd to lead", 2*time.Minute, func() (bool, error) {
		_, err := s.leaderPod(t.Context(), "etcd")
		return err == nil, err
	})
	s.waitFor("a controller to lead", time.Minute, func() (bool, error) {
		_, err := s.leaderPod(t.Context(), "controller")
		return err == nil, err
	})
	s.result.addObservation("a controller led again %s after etcd was scaled up", formatSeconds(time.Since(s.repairedAt)))
	s.expectNoFailover()
	s.result.addKubernetesReaction("-")
}

func (s *faultScenario) scaleEtcd(t *testing.T, members int) {
	t.Helper()
	ctx, cancel := cleanupContext(t)
	defer cancel()
	patch := fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, members)
	if _, err := s.kube.AppsV1().StatefulSets(rollcallNamespace).Patch(ctx, releaseName+"-etcd", types.MergePatchType, patch, metav1.PatchOptions{}, "scale"); err != nil {
		t.Fatal(err)
	}
}

// testAPIServerPaused suspends the API server. Rollcall must not mark anything as failed because of this.
func testAPIServerPaused(t *testing.T, s *faultScenario) {
	s.requireFaultInjector(t)
	s.markFaultStarted()
	resume := s.injectFault(func() { s.must(s.faults.PauseAPIServer(t.Context())) }, func() {
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if err := s.faults.ResumeAPIServer(ctx); err != nil {
			t.Error(err)
		}
	})
	s.holdFaultFor(*apiServerPauseDuration)
	if s.timeline.apiUnavailableSince().IsZero() {
		t.Error("the API server still answered, so the fault had no effect")
	}
	resume()
	s.waitFor("the API server to answer", time.Minute, func() (bool, error) {
		return s.timeline.apiUnavailableSince().IsZero(), errors.New("it still doesn't")
	})
	s.result.addObservation("the API server didn't answer for %s", formatSeconds(time.Since(s.faultStartedAt)))
	s.must(s.waitUntilAllReady(t.Context()))
	s.expectColumnAlwaysZero(nodesPresence, "Dead")
	s.expectColumnAlwaysZero(serversPresence, "Dead")
	s.expectColumnAlwaysZero(serversPresence, "Overloaded")
	s.noteServerStates()
	s.expectNoFailover()
	s.result.addKubernetesReaction("nodes may turn Unknown once it is back")
}
