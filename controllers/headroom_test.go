package controllers

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestWithoutFreeCapacityAHungServerRefusesNewClients(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	hung := w.serversByPod["server-2"]
	w.serversByPod["server-0"].setClientCount(850)
	w.serversByPod["server-1"].setClientCount(850)
	refusesNewClients := func() bool {
		d := w.currentDirective("server-2")
		return d != nil && d.RefuseNewClients && !d.Drain && d.RetryAfter > 0 && d.Failover == "" && d.Incarnation == hung.record.Incarnation
	}

	w.reportFromZones(hung, wire.ProbeHung, "a", "b")
	w.eventually("the server has to refuse new clients", refusesNewClients)
	w.eventually("the Presence says that the other servers have no free capacity", func() bool {
		return hasCondition(w.getPresence("servers"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonNoHeadroom)
	})
	if len(w.listFailovers()) != 0 || w.acceptingLabel("server-2") != "true" {
		t.Errorf("there are %d Failovers, and the label rollcall.dev/accepting is %q", len(w.listFailovers()), w.acceptingLabel("server-2"))
	}
	w.reportFromZones(hung, wire.ProbeOK, "a", "b")
	w.eventually("the server may accept new clients again", func() bool { return w.currentDirective("server-2") == nil })

	w.reportFromZones(hung, wire.ProbeHung, "a", "b")
	w.eventually("the server has to refuse new clients once more", refusesNewClients)
	w.serversByPod["server-0"].setClientCount(200) // This is enough for all clients, so the move may start before server-1 reports its capacity.
	w.serversByPod["server-1"].setClientCount(200)
	w.eventually("the clients are moved as soon as there is free capacity", func() bool {
		d := w.currentDirective("server-2")
		return d != nil && d.Drain && !d.RefuseNewClients && d.Failover != "" && len(d.Targets) >= 1
	})
	w.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}

func TestBrokenConnectionsAreNoEvidenceOfOverload(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	left, hung := w.serversByPod["server-0"], w.serversByPod["server-2"]
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {Broken: 50}}
	left.setClientCount(150)
	w.reportFromZones(hung, wire.ProbeHung, "a")
	w.consistently("one observer and broken connections aren't enough to move clients", 500*time.Millisecond, func() bool { return w.currentDirective("server-2") == nil })
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {Broken: 50, Late: 5}}
	left.setClientCount(155)
	w.waitForDirective("server-2")
	w.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}
