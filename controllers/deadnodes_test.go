package controllers

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/execute"
)

// findCondition returns a condition of the node, or nil.
func (m *failableNode) findCondition(kind corev1.NodeConditionType) *corev1.NodeCondition {
	for _, c := range m.getNode().Status.Conditions {
		if c.Type == kind {
			return &c
		}
	}
	return nil
}

func TestADeadNodeHasAConditionForFencing(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.createNodesPresence(v1alpha1.OnDeadAdvise)
	m := env.addFailableNode()
	n := m.getNode()
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady"}}
	if err := env.api.Status().Update(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("the node is Alive", func() bool { return c.loop.loadLatestJudgement().NodeJudgement.Verdicts[m.name].State == "Alive" })
	env.consistently("an Alive node has no condition of Rollcall", 300*time.Millisecond, func() bool { return m.findCondition(v1alpha1.NodeDead) == nil })

	hasDeadStatus := func(status corev1.ConditionStatus) func() bool {
		return func() bool {
			c := m.findCondition(v1alpha1.NodeDead)
			return c != nil && c.Status == status
		}
	}
	m.fail()
	env.eventually("the condition says that the node is dead", hasDeadStatus(corev1.ConditionTrue))
	if c := m.findCondition(v1alpha1.NodeDead); c.Reason == "" || !strings.HasPrefix(c.Message, "Rollcall in namespace "+env.namespace+": ") || c.LastTransitionTime.IsZero() {
		t.Errorf("the condition is %+v", c)
	}
	written := m.getNode().ResourceVersion
	env.consistently("the condition isn't written again", 3*time.Second, func() bool { return m.getNode().ResourceVersion == written })
	m.revive()
	env.eventually("the condition says that the node isn't dead any more", hasDeadStatus(corev1.ConditionFalse))
	if c := m.findCondition(corev1.NodeReady); c == nil || c.Reason != "KubeletReady" {
		t.Errorf("the kubelet's condition has changed to %+v", c)
	}
	if err := (execute.NodeWriter{API: env.api, Live: env.api, Installation: "elsewhere"}).Unmark(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m.findCondition(v1alpha1.NodeDead) == nil {
		t.Error("another installation has removed the condition")
	}
	if err := (execute.NodeWriter{API: env.api, Live: env.api, Installation: env.namespace}).Unmark(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m.findCondition(v1alpha1.NodeDead) != nil || m.findCondition(corev1.NodeReady) == nil {
		t.Errorf("after the cleanup, the node has the conditions %+v", m.getNode().Status.Conditions)
	}
}
