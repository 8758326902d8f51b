package nodes_test

import (
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/fake"
)

func TestTheFailoverOfANodeKeepsItsMode(t *testing.T) {
	for _, c := range []struct {
		before, after  v1alpha1.FailoverMode
		modesAndStates string
		outOfService   []string
	}{
		{v1alpha1.ModeAdvise, v1alpha1.ModeAutomatic, "Advise:Advised Automatic:Moved", []string{"web/web-2"}},
		{v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise, "Automatic:Cancelled Advise:Advised", nil},
	} {
		t.Run(string(c.before+" becomes "+c.after), func(t *testing.T) {
			w := newShopCluster(t, c.before)
			var created []*v1alpha1.Failover
			fake.On(w.Driver, func(_ effect.CreateFailover, r *effect.Result) {
				created = append(created, r.Failover)
				w.updateNodesPresence(func(p *v1alpha1.Presence) { p.Spec.Nodes.Failover.Mode = c.after })
			})
			w.powerOff()
			w.runFor(2 * settleTime)
			w.wantOutOfService(c.outOfService...)
			var got []string
			for _, fo := range created {
				got = append(got, string(fo.Spec.Mode)+":"+failover.ProcessingReason(w.API.Failovers[fo.UID]))
			}
			if strings.Join(got, " ") != c.modesAndStates {
				t.Errorf("The Failovers are %v, want %s", got, c.modesAndStates)
			}
		})
	}
}
