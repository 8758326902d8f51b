package presence

import (
	"reflect"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestStatusReportsEtcdOutageOnce(t *testing.T) {
	p := podGroup(verdict.Alive, verdict.Dead)
	known := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), p)
	w := warmWorld()
	if _, changed := storeUnavailableStatus(known, w, p); changed {
		t.Error("the status is written while etcd answers")
	}
	w.StoreUnavailableFor = verdict.StoreOutageLimit
	s, changed := storeUnavailableStatus(known, w, p)
	if !changed || s.Reason != v1alpha1.ReasonStoreAway || !reflect.DeepEqual(s.Counts, known.Counts) || !reflect.DeepEqual(s.NotAlive, known.NotAlive) {
		t.Errorf("etcd is away: got write %v with status %+v, want StoreAway and the last counts", changed, s)
	}
	for kind, want := range map[string]metav1.ConditionStatus{
		v1alpha1.ConditionReady: metav1.ConditionFalse, v1alpha1.ConditionFrozen: metav1.ConditionTrue, v1alpha1.ConditionHealthy: metav1.ConditionFalse,
	} {
		if c := meta.FindStatusCondition(s.Conditions, kind); c == nil || c.Status != want {
			t.Errorf("got condition %s %+v, want %s", kind, c, want)
		}
	}
	if _, changed := storeUnavailableStatus(s, w, p); changed {
		t.Error("an unchanged status is written again")
	}
	for name, change := range map[string]func(*assess.MemberGroup, *v1alpha1.PresenceStatus){
		"a refused Presence":          func(p *assess.MemberGroup, _ *v1alpha1.PresenceStatus) { p.RejectReason = v1alpha1.ReasonForeign },
		"a Presence without a status": func(_ *assess.MemberGroup, s *v1alpha1.PresenceStatus) { s.Conditions = nil },
	} {
		p, last := podGroup(verdict.Alive), *known.DeepCopy()
		change(p, &last)
		if _, changed := storeUnavailableStatus(last, w, p); changed {
			t.Error("the status is written for " + name)
		}
	}
}
