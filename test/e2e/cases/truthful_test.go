package main

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestAFailoverMustAgreeWithItsClients(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	bothMove := []event{{at(5), 1, "gets", "web-0"}, {at(6), 2, "gets", "web-0"}, {at(12), 1, "gets", "web-1"}, {at(13), 2, "gets", "web-1"}}
	oneStays := []event{{at(5), 1, "gets", "web-0"}, {at(6), 2, "gets", "web-0"}, {at(12), 1, "gets", "web-1"}, {at(30), 2, "gets", "web-0"}}
	for _, c := range []struct {
		name           string
		events         []event
		moved, pending int32
		holds          bool
	}{
		{"both clients have moved", bothMove, 2, 0, true},
		{"probes count as clients", bothMove, 11, 0, false},
		{"a client is pending", bothMove, 1, 1, false},
		{"a client has stayed", oneStays, 2, 0, false},
	} {
		o := &outcome{firstEndpoints: 2, lastEndpoints: 1}
		o.watched.groups, o.watched.visits = []groupScore{{clients: keptAlive(2)}}, map[string]visit{}
		scoring{from: at(10), until: at(60)}.addVisits(o.watched.visits, c.events)
		o.failovers = []*observedFailover{{Failover: &v1alpha1.Failover{
			Spec: v1alpha1.FailoverSpec{Server: "web-0"},
			Status: v1alpha1.FailoverStatus{
				Moved: c.moved, Pending: c.pending, CompletedAt: new(metav1.NewMicroTime(at(20))),
				Conditions: []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonMoved}},
			},
		}}}
		if err := truthful.check(o); (err == nil) != c.holds {
			t.Errorf("%s: got the error %v", c.name, err)
		}
	}
}
