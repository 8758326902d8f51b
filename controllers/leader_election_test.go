package controllers

import (
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// The old leader still renews its lease in etcd, so the term doesn't expire. The standby has to end it.
func TestStandbyLeadsAfterLeaderNodeDies(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAdvise)
	m := w.addFailableNode()
	w.createReplicaSetPod("leader", m.name, true)
	leader, err := w.openStore().Campaign(t.Context(), "leader")
	if err != nil {
		t.Fatal(err)
	}
	standby, _ := w.startController("standby")
	w.waitUntilReady(standby)
	w.eventually("the node is alive", func() bool { return standby.loop.lastResult().Nodes.Verdicts[m.name].State == "Alive" })
	if standby.Leading() {
		t.Fatal("the standby leads beside the leader")
	}
	m.fail()
	w.eventually("the standby leads", standby.Leading)
	select {
	case <-leader.Lost():
	case <-t.Context().Done():
		t.Error("the old leader still believes that it leads")
	}
}
