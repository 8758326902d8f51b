package sampler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// rolesInPresence returns the roles of the pods web-0, web-1 and so on, while web-0 has the given state.
func rolesInPresence(pods int, state string) map[string]HangRole {
	p := v1alpha1.Presence{Namespace: "shop", Name: "web", Status: v1alpha1.PresenceStatus{
		Counts:     v1alpha1.PresenceCounts{Members: int32(pods)},
		Conditions: []metav1.Condition{{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionFalse, Reason: state}},
		NotAlive:   []v1alpha1.MemberStatus{{Name: "web-0", State: state, Since: metav1.NewMicroTime(time.Unix(100, 0))}},
	}}
	targets := []Target{{PodKey: "shop/cart-0", Presence: types.NamespacedName{Namespace: "shop", Name: "cart"}}}
	for i := range pods {
		targets = append(targets, Target{PodKey: fmt.Sprint("shop/web-", i), UID: types.UID(fmt.Sprint("uid-", i)), Presence: types.NamespacedName{Namespace: "shop", Name: "web"}})
	}
	p.Spec.Servers = &v1alpha1.ServersSpec{}
	cached, _ := kube.StripPresence(&p) // it never fails
	return hangRoles([]v1alpha1.Presence{*cached.(*v1alpha1.Presence)}, targets)
}

func TestOnlyPodsOfAPresenceWithAPossibleHangGetARole(t *testing.T) {
	for _, c := range []struct {
		state                  string
		roles                  int
		isSuspect, isConfirmed bool
	}{{"Suspect", 3, true, false}, {"Overloaded", 3, true, true}, {v1alpha1.ReasonStuckConnections, 3, false, true}, {"Dead", 0, false, false}} {
		roles := rolesInPresence(3, c.state)
		if own := roles["shop/web-0"]; len(roles) != c.roles || own.IsSuspect != c.isSuspect || own.IsConfirmed != c.isConfirmed || roles["shop/web-1"].IsSuspect {
			t.Errorf("%s: got %+v", c.state, roles)
		}
	}
}

func TestOnlyAFewPodsOfALargePresenceListTheirPeers(t *testing.T) {
	if roles := rolesInPresence(1000, "Overloaded"); len(roles) < 4 || len(roles) > 2*comparedPods || !roles["shop/web-0"].IsSuspect {
		t.Errorf("%d pods have a role, and the hung one has %+v", len(roles), roles["shop/web-0"])
	}
}

func TestLooksAreRareAndEndWithTheHang(t *testing.T) {
	for _, c := range []struct {
		name               string
		role               HangRole
		minLooks, maxLooks int
		hasLooked          bool
	}{
		{name: "all pods are healthy"},
		{name: "the pod stays Suspect", role: HangRole{IsSuspect: true}, minLooks: 5, maxLooks: 20},
		{name: "the pod hangs", role: HangRole{IsSuspect: true, IsConfirmed: true}, minLooks: 20, maxLooks: 50, hasLooked: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			pod, role := &fakePodSockets{}, c.role
			w, reported := newTestWatcher(pod)
			w.causeFinder.role = func() HangRole { return role }
			now := time.Now()
			for end := now.Add(10 * time.Minute); now.Before(end); {
				now = now.Add(w.runDueScans(t.Context(), now))
			}
			looks := len(slices.DeleteFunc(pod.queries, func(q sockets.Query) bool { return !slices.Contains(q.States, sockets.TimeWait) }))
			if last := (*reported)[len(*reported)-1].Hang; looks < c.minLooks || looks > c.maxLooks || last.HasLooked != c.hasLooked {
				t.Errorf("got %d looks and %+v", looks, last)
			}
			role = HangRole{}
			w.runDueScans(t.Context(), now)
			if last := (*reported)[len(*reported)-1].Hang; last != (wire.HangFindings{CanLook: true}) {
				t.Errorf("after the hang, got %+v", last)
			}
		})
	}
}

func TestAHungProcessGetsACauseWhileItsPodIsAlive(t *testing.T) {
	w, _ := newTestWatcher(&fakePodSockets{clients: []string{"10.0.2.2:1000"}, bytesReceived: 10})
	now := time.Now()
	w.runDueScans(t.Context(), now)
	w.stuckFinder.found, w.stuckFinder.hungProcess = wire.StuckConnections{Count: 1, Process: "process 8 is stopped"}, 101
	w.causeFinder = causeFinder{role: func() HangRole { return HangRole{} }, readThreads: func(uint64, time.Duration) ([]hungprocess.ProcessThreads, error) {
		return []hungprocess.ProcessThreads{
			{ID: 100, SocketInodes: []uint32{listenerInode}, Threads: []hungprocess.Thread{{ID: 100}}},
			{ID: 101, IDInContainer: 8, Name: "node", SocketInodes: []uint32{1}, Threads: []hungprocess.Thread{{ID: 101, State: hungprocess.Stopped}}},
		}, nil
	}}
	w.findHangCause(t.Context(), now)
	if got := w.lastReportedObservation.Hang; got.Reason != "Idle" || !strings.HasPrefix(got.Message, `Process 8 ("node") is stopped`) {
		t.Errorf("got %+v, want the stopped process", got)
	}
}
