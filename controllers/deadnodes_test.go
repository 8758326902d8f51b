package controllers

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/taint"
)

// says returns a condition of the node, or nil.
func (m *mortal) says(kind corev1.NodeConditionType) *corev1.NodeCondition {
	for _, c := range m.node().Status.Conditions {
		if c.Type == kind {
			return &c
		}
	}
	return nil
}

func TestADeadNodeHasAConditionForFencing(t *testing.T) {
	w := newWorld(t, 3)
	w.watchServers(v1alpha1.ModeAdvise)
	w.watchNodes(v1alpha1.OnDeadAdvise)
	m := w.mortal()
	n := m.node()
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady"}}
	if err := w.api.Status().Update(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	c, _ := w.controller("one")
	w.ready(c)
	w.eventually("the node is Alive", func() bool { return c.loop.lastResult().Nodes.Verdicts[m.name].State == "Alive" })
	w.always("an Alive node has no condition of Rollcall", 300*time.Millisecond, func() bool { return m.says(v1alpha1.NodeDead) == nil })

	is := func(status corev1.ConditionStatus) func() bool {
		return func() bool {
			c := m.says(v1alpha1.NodeDead)
			return c != nil && c.Status == status
		}
	}
	m.dies()
	w.eventually("the condition says that the node is dead", is(corev1.ConditionTrue))
	if c := m.says(v1alpha1.NodeDead); c.Reason == "" || !strings.HasPrefix(c.Message, "Rollcall in namespace "+w.namespace+": ") || c.LastTransitionTime.IsZero() {
		t.Errorf("the condition is %+v", c)
	}
	written := m.node().ResourceVersion
	w.always("the condition isn't written again", 3*time.Second, func() bool { return m.node().ResourceVersion == written })
	m.returns()
	w.eventually("the condition says that the node isn't dead any more", is(corev1.ConditionFalse))
	if c := m.says(corev1.NodeReady); c == nil || c.Reason != "KubeletReady" {
		t.Errorf("the kubelet's condition has changed to %+v", c)
	}
	if err := (taint.Nodes{API: w.api, Live: w.api, Installation: "elsewhere"}).Unmark(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m.says(v1alpha1.NodeDead) == nil {
		t.Error("another installation has removed the condition")
	}
	if err := (taint.Nodes{API: w.api, Live: w.api, Installation: w.namespace}).Unmark(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m.says(v1alpha1.NodeDead) != nil || m.says(corev1.NodeReady) == nil {
		t.Errorf("after the cleanup, the node has the conditions %+v", m.node().Status.Conditions)
	}
}
