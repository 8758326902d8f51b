package controllers

import (
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// The old leader still renews its lease in etcd, so the term doesn't expire. The standby has to end it.
func TestStandbyLeadsAfterLeaderNodeDies(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	m := env.addFailableNode()
	env.createReplicaSetPod("leader", m.name, true)
	leader, err := env.openStore().Campaign(t.Context(), "leader")
	if err != nil {
		t.Fatal(err)
	}
	standby, _ := env.startController("standby")
	env.waitUntilReady(standby)
	env.eventually("the node is alive", func() bool { return standby.loop.loadLatestJudgement().NodeJudgement.Verdicts[m.name].State == "Alive" })
	if standby.Leading() {
		t.Fatal("the standby leads beside the leader")
	}
	m.fail()
	env.eventually("the standby leads", standby.Leading)
	select {
	case <-leader.Lost():
	case <-t.Context().Done():
		t.Error("the old leader still believes that it leads")
	}
}
