package services

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// runUntilRouted runs the world until the Service routes to a pod, or no longer does. It returns how long that took.
func (s *simulation) runUntilRouted(t *testing.T, p *pod, isRouted bool) time.Duration {
	t.Helper()
	began := s.now
	for slices.Contains(s.service.routed, p) != isRouted {
		if s.runUntil(s.now + 10*time.Millisecond); s.now-began > 2*time.Minute {
			t.Fatalf("the Service still routes to %v", s.service.routed)
		}
	}
	return s.now - began
}

// onlyFailover returns the world's only Failover, which must have its whole impact.
func (s *simulation) onlyFailover(t *testing.T) *v1alpha1.Failover {
	t.Helper()
	all := s.rollcall.api.failovers()
	if len(all) != 1 || all[0].Status.Impact == nil || all[0].Status.Impact.After == nil {
		t.Fatalf("got the Failovers %+v, want one with its impact", all)
	}
	return all[0]
}

func checkUndone(t *testing.T, fo *v1alpha1.Failover) {
	t.Helper()
	c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSucceeded)
	if c.Status != "False" || c.Reason != v1alpha1.ReasonUndone || !strings.Contains(c.Message, "worse off") {
		t.Errorf("got the condition %+v", c)
	}
}

func TestAFailoverSaysWhatItHasDoneForTheClients(t *testing.T) {
	forLabelledWorlds(t, "a broken pod", withPods(3), func(t *testing.T, s *simulation) {
		refuseShare(http.StatusInternalServerError, 100, s.victim())
		s.runUntil(s.now + time.Minute)
		if impact := s.onlyFailover(t).Status.Impact; impact.Before.Failed < 30 || impact.After.Failed > 0 || impact.After.Requests < 300 {
			t.Errorf("got %+v before, and %+v after", impact.Before, *impact.After)
		}
	})
	forLabelledWorlds(t, "a hung pod", withPods(3), func(t *testing.T, s *simulation) {
		s.victim().setFault(Fault{Kind: Stop}, true)
		s.runUntil(s.now + time.Minute)
		if impact := s.onlyFailover(t).Status.Impact; impact.Before.Waiting == 0 || impact.After.Requests < 300 {
			t.Errorf("got %+v before, and %+v after", impact.Before, *impact.After)
		}
	})
}

func TestAMoveIsUndoneLongAfterItsFailoverHasFinished(t *testing.T) {
	forSlowPodWorlds(t, func(w *World) {
		w.Pods, w.Application.Workers, w.Fault = 2, 1, Fault{Kind: Draining, At: slowFrom, Length: Forever}
		w.Clients[0].Kind, w.Clients[0].Compute = Fresh, 10*time.Millisecond
	}, func(s *simulation) {
		s.runUntil(5 * time.Minute)
		if c := meta.FindStatusCondition(s.onlyFailover(t).Status.Conditions, v1alpha1.ConditionSucceeded); c.Reason != v1alpha1.ReasonMoved {
			t.Fatalf("got the condition %+v", c)
		}
		s.startClients(Clients{Kind: Fresh, Count: 110, Every: time.Second, Compute: 10 * time.Millisecond})
		if after := s.runUntilRouted(t, s.victim(), true); after > 5*time.Second {
			t.Errorf("the pod has returned only after %v", after)
		}
		s.runUntil(s.now + 30*time.Second)
		if checkUndone(t, s.onlyFailover(t)); len(s.rollcall.controller.etcd.Directives) > 0 {
			t.Error("the pod still has its directive")
		}
		checkNoHarm(t, s)
	})
}

func TestAPodWhoseMoveWasUndoneIsHealthyAsSoonAsItsClientsShowThat(t *testing.T) {
	forLabelledWorlds(t, "all pods fail for a while, one sooner", withPods(3), func(t *testing.T, s *simulation) {
		refuseShare(http.StatusInternalServerError, 100, s.victim())
		s.runUntilRouted(t, s.victim(), false)
		refuseShare(http.StatusInternalServerError, 100, s.pods...)
		s.runUntilRouted(t, s.victim(), true)
		refuseShare(http.StatusInternalServerError, 0, s.pods...)
		s.runUntil(s.now + 15*time.Second)
		checkUndone(t, s.onlyFailover(t))
		if status := s.rollcall.api.presence.Status; !meta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionHealthy) {
			t.Errorf("got %+v", status)
		}
	})
}
