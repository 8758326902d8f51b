package nodes_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestClientsLeaveSeveralNodesOnlyIfRollcallIsNotTheOneCutOff(t *testing.T) {
	frozen := func(time.Time) time.Time { return time.Unix(1, 0) }
	for _, c := range []struct {
		name string
		lost []string
		// renewedAt returns the time in the Leases of these nodes. Nil: the API server doesn't answer.
		renewedAt func(now time.Time) time.Time
		out       []string
	}{
		{"two nodes of six lose their power", []string{"node-4", "node-5"}, frozen, []string{"web/web-4", "web/web-5"}},
		{"their kubelets live", []string{"node-4", "node-5"}, func(now time.Time) time.Time { return now.Truncate(10 * second) }, nil},
		{"their Leases can't be read", []string{"node-4", "node-5"}, nil, nil},
		{"half of the nodes are gone", []string{"node-3", "node-4", "node-5"}, frozen, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newTestCluster(t, v1alpha1.ModeAutomatic)
			var all []string
			for i := range 6 {
				all = append(all, fmt.Sprint("node-", i))
				w.apply(core.ObjectUpdate{Node: &corev1.Node{ObjectMeta: objectMeta("", all[i])}})
				w.setSession(all[i], true)
			}
			w.observers = all
			w.deployApp("web", all...)
			w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.OnDead.Mode = v1alpha1.OnDeadTaint }) // a taint fails the test
			w.runFor(settleTime)
			for _, node := range c.lost {
				w.setNodeState(node, false, wire.NodeDead)
			}
			runWithLeases := func(steps int, step time.Duration) {
				for range steps {
					for i := 0; c.renewedAt != nil && i < len(c.lost); i++ {
						w.apply(core.LeaseUpdate{Node: c.lost[i], RenewTime: c.renewedAt(w.now), ReadStartedAt: w.now})
					}
					w.runFor(step)
				}
			}
			runWithLeases(11, second)
			w.wantOutOfService()
			runWithLeases(4, second)
			w.wantOutOfService(c.out...)
			if hasSwept := len(w.sweepOrders) > 0; hasSwept != (c.out != nil) {
				t.Errorf("got the orders %+v", w.sweepOrders)
			}
			runWithLeases(33, 10*second)
			w.wantOutOfService(c.out...)
		})
	}
}
