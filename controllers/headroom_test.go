package controllers

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestWithoutFreeCapacityAHungServerRefusesNewClients(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	hung := env.serversByPod["server-2"]
	env.serversByPod["server-0"].setClientCount(850)
	env.serversByPod["server-1"].setClientCount(850)
	refusesNewClients := func() bool {
		d := env.currentDirective("server-2")
		return d != nil && d.RefuseNewClients && !d.Drain && d.RetryAfterMillis > 0 && d.Failover == "" && d.Incarnation == hung.record.Incarnation
	}

	env.reportFromZones(hung, wire.ProbeHung, "a", "b")
	env.eventually("the server has to refuse new clients", refusesNewClients)
	env.eventually("the Presence says that the other servers have no free capacity", func() bool {
		return hasCondition(env.getPresence("servers"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonNoHeadroom)
	})
	if len(env.listFailovers()) != 0 || env.acceptingLabel("server-2") != "true" {
		t.Errorf("there are %d Failovers, and the label rollcall.dev/accepting is %q", len(env.listFailovers()), env.acceptingLabel("server-2"))
	}
	env.reportFromZones(hung, wire.ProbeOK, "a", "b")
	env.eventually("the server may accept new clients again", func() bool { return env.currentDirective("server-2") == nil })

	env.reportFromZones(hung, wire.ProbeHung, "a", "b")
	env.eventually("the server has to refuse new clients once more", refusesNewClients)
	env.serversByPod["server-0"].setClientCount(200) // This is enough for all clients, so the move may start before server-1 reports its capacity.
	env.serversByPod["server-1"].setClientCount(200)
	env.eventually("the clients are moved as soon as there is free capacity", func() bool {
		d := env.currentDirective("server-2")
		return d != nil && d.Drain && !d.RefuseNewClients && d.Failover != "" && len(d.Targets) >= 1
	})
	env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}

func TestBrokenConnectionsAreNoEvidenceOfOverload(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	left, hung := env.serversByPod["server-0"], env.serversByPod["server-2"]
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {ConnectionLost: 50}}
	left.setClientCount(150)
	env.reportFromZones(hung, wire.ProbeHung, "a")
	env.consistently("one observer and broken connections aren't enough to move clients", 500*time.Millisecond, func() bool { return env.currentDirective("server-2") == nil })
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {ConnectionLost: 50, TimedOut: 5}}
	left.setClientCount(155)
	env.waitForDirective("server-2")
	env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}
