package assess

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestMessageTellsWhenDeadNodeWillBeTainted(t *testing.T) {
	now := time.Unix(10_000, 0)
	for _, c := range []struct {
		name                string
		deadFor, storeUpFor time.Duration // how long the node has been Dead, and how long etcd has answered again; 0: etcd wasn't down
		mode                v1alpha1.OnDeadMode
		want                string
	}{
		{name: "the time is in whole minutes", deadFor: 30 * time.Second, want: "in 5m unless"},
		{name: "the time is more exact near the end", deadFor: 4*time.Minute + 35*time.Second, want: "in 30s unless"},
		{name: "the taint is due", deadFor: 5 * time.Minute, want: "as soon as"},
		{name: "the time of an outage of etcd doesn't count", deadFor: time.Hour, storeUpFor: time.Minute, want: "in 4m unless"},
		{name: "no taint is announced in mode Advise", deadFor: time.Minute, mode: v1alpha1.OnDeadAdvise},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.mode == "" {
				c.mode = v1alpha1.OnDeadTaint
			}
			v := map[string]verdict.Verdict{"n1": {State: verdict.Dead, Since: now.Add(-c.deadFor)}}
			r := &Result{Controller: verdict.ControllerState{Now: now}, NodeJudgement: verdict.Judgement{Verdicts: v}, Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{"n1": {}}}}
			if c.storeUpFor > 0 {
				r.Controller.StoreRecoveredAt = now.Add(-c.storeUpFor)
			}
			p := &MemberGroup{Members: []string{"n1"}, Judgement: r.NodeJudgement, Presence: &v1alpha1.Presence{
				Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{OnDead: v1alpha1.OnDeadPolicy{Mode: c.mode}}},
			}}
			r.appendTimeUntilTaint(p)
			if got := p.Judgement.Verdicts["n1"].Message; !strings.Contains(got, c.want) || (c.want == "") != (got == "") {
				t.Errorf("got message %q, want %q", got, c.want)
			}
		})
	}
}
