package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// etcdAwayFor is how long etcd stays down after all its members have stopped.
const etcdAwayFor = 20 * time.Second

// leaderKilled suspends a server, and kills the leading controller while it moves the clients.
func leaderKilled(t *testing.T, s *scene) {
	s.needFaults(t)
	victim := s.victim(t)
	leader, err := s.leader(t.Context(), "controller")
	s.must(err)
	s.begin()
	resume := s.fault(func() { s.signal(t, victim, "STOP") }, func() { s.signal(t, victim, "CONT") })
	s.await("a Failover to be in progress", time.Minute, func() (bool, error) {
		f, err := s.failover(victim.Name)
		if err != nil {
			return false, err
		}
		if f.Status.CompletedAt != nil {
			t.Fatalf("%s ended before the test could kill the leader", f.Name)
		}
		return true, nil
	})
	s.signal(t, leader, "KILL")
	s.line.say("the leader was killed after %s", seconds(time.Since(s.began)))
	led := s.await("another leader", time.Minute, func() (bool, error) {
		now, err := s.leader(t.Context(), "controller")
		if err != nil {
			return false, err
		}
		return now.Name != leader.Name || restarts(now) > restarts(leader), fmt.Errorf("%s is still the leader", now.Name)
	})
	s.line.say("another led after %s", seconds(led))
	s.movedAway(victim.Name, 90*time.Second)
	s.line.kubernetes("-")
	resume()
	s.line.say("after the server went on: HEALTHY again after %s", s.healthy(servers))
}

// etcdLost kills one member of etcd, and then scales etcd down to 0 members.
func etcdLost(t *testing.T, s *scene) {
	s.needFaults(t)
	s.begin()
	member := s.pod(t, release+"-etcd-0")
	s.signal(t, member, "KILL")
	s.await("the member to be restarted", 2*time.Minute, func() (bool, error) {
		pod, err := s.kube.CoreV1().Pods(namespace).Get(t.Context(), member.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		return restarts(pod) > restarts(member) && ready(pod), fmt.Errorf("its status is %+v", pod.Status.ContainerStatuses)
	})
	s.saidOfServers()
	s.never(servers, "Dead")
	s.line.say("one member: back after %s", seconds(time.Since(s.began)))

	all := time.Now()
	back := s.fault(func() { s.scaleEtcd(t, 0) }, func() { s.scaleEtcd(t, 3) })
	s.await("all members to end", 2*time.Minute, func() (bool, error) {
		members, err := s.part(t.Context(), "etcd")
		return err == nil && len(members) == 0, fmt.Errorf("%d are left: %w", len(members), err)
	})
	s.must(pause(t.Context(), etcdAwayFor))
	if at := s.world.line.first(all, presences, servers, func(r row) bool { return r["Ready"] == "False" }); at.IsZero() {
		s.line.say("all members: no status changed while etcd was down, because no controller leads")
	} else {
		s.line.say("all members: READY False after %s", seconds(at.Sub(all)))
	}
	back()
	s.await("a leader", 2*time.Minute, func() (bool, error) {
		_, err := s.leader(t.Context(), "controller")
		return err == nil, err
	})
	s.line.say("a controller led again %s after etcd was scaled up", seconds(time.Since(s.mended)))
	s.noFailover()
	s.line.kubernetes("-")
}

func (s *scene) scaleEtcd(t *testing.T, members int) {
	t.Helper()
	ctx, cancel := lasting(t)
	defer cancel()
	patch := fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, members)
	if _, err := s.kube.AppsV1().StatefulSets(namespace).Patch(ctx, release+"-etcd", types.MergePatchType, patch, metav1.PatchOptions{}, "scale"); err != nil {
		t.Fatal(err)
	}
}

// apiStopped suspends the API server. Rollcall must not mark anything as failed because of this.
func apiStopped(t *testing.T, s *scene) {
	s.needFaults(t)
	s.begin()
	resume := s.fault(func() { s.must(s.faults.PauseAPIServer(t.Context())) }, func() {
		ctx, cancel := lasting(t)
		defer cancel()
		if err := s.faults.ResumeAPIServer(ctx); err != nil {
			t.Error(err)
		}
	})
	s.lasts(*awayFor)
	if s.world.line.away().IsZero() {
		t.Error("the API server still answered, so the fault had no effect")
	}
	resume()
	s.await("the API server to answer", time.Minute, func() (bool, error) {
		return s.world.line.away().IsZero(), errors.New("it still doesn't")
	})
	s.line.say("the API server didn't answer for %s", seconds(time.Since(s.began)))
	s.must(s.allReady(t.Context()))
	s.never(nodes, "Dead")
	s.never(servers, "Dead")
	s.never(servers, "Overloaded")
	s.saidOfServers()
	s.noFailover()
	s.line.kubernetes("nodes may turn Unknown once it is back")
}
