package presence

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestStatusRepairsSlowDownIfOverwrittenRepeatedly(t *testing.T) {
	var r statusRepairBackoff
	at, repairs := now, 0
	for at.Before(now.Add(time.Hour)) { // another program overwrites every repair at once
		if wait := r.remainingDelay(at); wait > 0 {
			at = at.Add(wait)
			continue
		}
		r = r.afterRepair(at)
		repairs++
	}
	if repairs < 10 || repairs > 30 {
		t.Errorf("got %d repairs in an hour, want 10 to 30", repairs)
	}
	if r.remainingDelay(at.Add(repairBackoffResetAfter)) > 0 || (statusRepairBackoff{}).remainingDelay(now) > 0 {
		t.Error("after a time without conflicts, the first repair must wait")
	}
	if r = r.afterRepair(at.Add(repairBackoffResetAfter)); r.repairCount != 1 {
		t.Errorf("after a time without conflicts: got %+v, want the number of repairs to start at 1", r)
	}
}

func TestOverwrittenStatusIsDetected(t *testing.T) {
	written := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), podGroup(verdict.Alive, verdict.Overloaded))
	written.NotAlive[0].Since = metav1.NewMicroTime(now.Add(123456789)) // finer than the API's times
	w := lastStatusWrite{uid: "u", resourceVersion: "100", status: written}
	for _, c := range []struct {
		name            string
		version         string
		change          func(*v1alpha1.PresenceStatus)
		wantOverwritten bool
	}{
		{"the status is unchanged", "101", func(*v1alpha1.PresenceStatus) {}, false},
		{"the cache is older than the last write", "99", func(s *v1alpha1.PresenceStatus) { *s = v1alpha1.PresenceStatus{} }, false},
		{"the status is empty", "101", func(s *v1alpha1.PresenceStatus) { *s = v1alpha1.PresenceStatus{} }, true},
		{"a count is changed", "1000", func(s *v1alpha1.PresenceStatus) { s.Counts.Alive = 7 }, true},
		{"a condition is changed", "101", func(s *v1alpha1.PresenceStatus) { s.Conditions[0].Status = metav1.ConditionUnknown }, true},
		{"a condition is removed", "101", func(s *v1alpha1.PresenceStatus) { meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionReady) }, true},
		{"the list of members that aren't alive is removed", "101", func(s *v1alpha1.PresenceStatus) { s.NotAlive = nil }, true},
		{"a restart is added", "101", func(s *v1alpha1.PresenceStatus) { s.Restarts = []v1alpha1.Restart{{Server: "a"}} }, true},
		{"an affinity is added", "101", func(s *v1alpha1.PresenceStatus) { s.SessionAffinities = []v1alpha1.SessionAffinity{{Service: "web"}} }, true},
		{"the other ports are changed", "101", func(s *v1alpha1.PresenceStatus) { s.OtherPorts = []int32{81} }, true},
		{"another program adds its own condition", "101", func(s *v1alpha1.PresenceStatus) {
			meta.SetStatusCondition(&s.Conditions, metav1.Condition{Type: "Theirs", Status: metav1.ConditionTrue, Reason: "So"})
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &v1alpha1.Presence{UID: "u", ResourceVersion: c.version, Status: *written.DeepCopy()}
			p.Status.NotAlive[0].Since = metav1.NewMicroTime(p.Status.NotAlive[0].Since.Truncate(time.Microsecond))
			early, late := metav1.NewTime(now), metav1.NewTime(now.Add(time.Second))
			p.ManagedFields = []metav1.ManagedFieldsEntry{
				{Manager: "first", Subresource: "status", Time: &early}, {Manager: "rival", Subresource: "status", Time: &late},
				{Manager: effect.FieldManager, Subresource: "status", Time: &late}, {Manager: "person", Time: &late},
			}
			c.change(&p.Status)
			by, overwritten := w.wasOverwritten(p)
			if overwritten != c.wantOverwritten || overwritten && by != "rival" {
				t.Errorf("got overwritten %v by %q", overwritten, by)
			}
		})
	}
}
