package controllers

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestWithoutFreeCapacityAHungServerRefusesNewClients(t *testing.T) {
	w := newWorld(t, 3)
	w.watchServers(v1alpha1.ModeAutomatic)
	c, _ := w.controller("one")
	w.ready(c)
	hung := w.servers["server-2"]
	w.servers["server-0"].holds(850)
	w.servers["server-1"].holds(850)
	turnsAway := func() bool {
		d := w.directive("server-2")
		return d != nil && d.RefuseNewClients && !d.Drain && d.RetryAfter > 0 && d.Failover == "" && d.Incarnation == hung.record.Incarnation
	}

	w.hear(hung, wire.ProbeHung, "a", "b")
	w.eventually("the server has to refuse new clients", turnsAway)
	w.eventually("the Presence says that the other servers have no free capacity", func() bool {
		return says(w.presence("servers"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonNoHeadroom)
	})
	if len(w.failovers()) != 0 || w.accepting("server-2") != "true" {
		t.Errorf("there are %d Failovers, and the label rollcall.dev/accepting is %q", len(w.failovers()), w.accepting("server-2"))
	}
	w.hear(hung, wire.ProbeOK, "a", "b")
	w.eventually("the server may accept new clients again", func() bool { return w.directive("server-2") == nil })

	w.hear(hung, wire.ProbeHung, "a", "b")
	w.eventually("the server has to refuse new clients once more", turnsAway)
	w.servers["server-0"].holds(200) // This is enough for all clients, so the move may start before server-1 reports its capacity.
	w.servers["server-1"].holds(200)
	w.eventually("the clients are moved as soon as there is free capacity", func() bool {
		d := w.directive("server-2")
		return d != nil && d.Drain && !d.RefuseNewClients && d.Failover != "" && len(d.Targets) >= 1
	})
	w.outcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}

func TestBrokenConnectionsAreNoEvidenceOfOverload(t *testing.T) {
	w := newWorld(t, 3)
	w.watchServers(v1alpha1.ModeAutomatic)
	c, _ := w.controller("one")
	w.ready(c)
	left, hung := w.servers["server-0"], w.servers["server-2"]
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {Broken: 50}}
	left.holds(150)
	w.hear(hung, wire.ProbeHung, "a")
	w.always("one observer and broken connections aren't enough to move clients", 500*time.Millisecond, func() bool { return w.directive("server-2") == nil })
	left.record.Takeovers = map[string]record.TakeoverCounts{hung.record.Incarnation: {Broken: 50, Late: 5}}
	left.holds(155)
	w.directed("server-2")
	w.outcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
}
