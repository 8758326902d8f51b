package controllers

import (
	"os/exec"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestHungServerLosesClientsAndGetsThemBack(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	env.createClientsPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	hung, left, right := env.serversByPod["server-2"], env.serversByPod["server-0"], env.serversByPod["server-1"]
	env.eventually("all servers are Alive", func() bool {
		p := env.getPresence("servers")
		return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && p.Status.Counts.Alive == 3 &&
			hasCondition(p, v1alpha1.ConditionReady, "True", v1alpha1.ReasonJudging) &&
			hasCondition(p, v1alpha1.ConditionFrozen, "False", v1alpha1.ReasonNotFrozen) &&
			hasCondition(p, v1alpha1.ConditionFewObservers, "False", v1alpha1.ReasonEnough)
	})
	env.eventually("all clients are counted", func() bool { return env.getPresence("apps").Status.Counts.Alive == 300 })

	// Five clients leave on their own, before a second observer reports the problem.
	left.recordTakeovers(hung, 5, 0)
	env.reportFromZones(hung, wire.ProbeHung, "a")
	env.consistently("the report of one observer moves no clients", 300*time.Millisecond, func() bool { return env.currentDirective("server-2") == nil })
	second := time.Now()
	env.reportFromZones(hung, wire.ProbeHung, "b")
	directive, seen := env.waitForDirective("server-2")
	t.Logf("from the second hung observation to the directive: %v", seen.Sub(second))
	if !directive.Drain || directive.Incarnation != hung.record.Incarnation || len(directive.Targets) != 2 || directive.ClientsPerSecond <= 0 {
		t.Errorf("the directive is %+v", directive)
	}
	env.eventually("the pod is out of service", func() bool { return env.acceptingLabel("server-2") == "false" })
	t.Logf("until the pod was out of service: %v", time.Since(second))
	fo := env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoving)
	t.Logf("until the Failover had a status: %v", time.Since(second))
	if fo.Spec.Clients != 100 || fo.Status.Receivers != 2 || fo.Spec.Evidence == "" || fo.Spec.DetectedAt == nil {
		t.Errorf("the Failover is %+v", fo.Spec)
	}
	env.eventually("the Presence names the overloaded server", func() bool {
		p := env.getPresence("servers")
		return hasCondition(p, v1alpha1.ConditionHealthy, "False", v1alpha1.ReasonOverloaded) && *p.Status.Counts.Overloaded == 1 &&
			len(p.Status.NotAlive) == 1 && p.Status.NotAlive[0].Name == "server-2"
	})
	t.Logf("until the Presence named the server: %v", time.Since(second))
	env.eventually("the Presence gives an account of the server", func() bool {
		all := env.getPresence("servers").Status.TroubledPods
		return len(all) == 1 && all[0].Name == "server-2" && all[0].Symptom == v1alpha1.SymptomHangs && all[0].OutOfService
	})
	env.eventually("the 95 clients that are still on the server are Suspect", func() bool {
		p := env.getPresence("apps")
		return hasCondition(p, v1alpha1.ConditionHealthy, "False", v1alpha1.ReasonOrphaned) && p.Status.Counts.Suspect == 95 && p.Status.Counts.Alive == 205
	})

	left.recordTakeovers(hung, 30, 10)
	env.eventually("the Failover counts the moved clients", func() bool {
		fo = env.findFailover("server-2", v1alpha1.FailoverOverloaded)
		return fo.Status.Moved == 40 && fo.Status.Pending == 60 && fo.Status.MovedBy == v1alpha1.MovedBy{Directive: 30, OwnTimeout: 10}
	})
	if fo.Status.FirstMovedAt == nil {
		t.Error("the Failover has no time for the first moved client")
	}
	hung.endLease() // The server hangs, so its lease expires.
	right.recordTakeovers(hung, 60, 0)
	fo = env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoved)
	if fo.Status.Pending != 0 || fo.Status.Moved != 100 || fo.Status.CompletedAt == nil {
		t.Errorf("at the end its status is %+v", fo.Status)
	}
	wait := exec.CommandContext(t.Context(), env.controlPlane.KubectlPath(), "--kubeconfig", env.controlPlane.AdminKubeconfig(), "-n", env.namespace,
		"wait", "--for=condition=Succeeded", "--timeout=60s", "failover/"+fo.Name)
	if out, err := wait.CombinedOutput(); err != nil {
		t.Errorf("kubectl wait: %v: %s", err, out)
	}
	env.eventually("every client is counted once", func() bool {
		p := env.getPresence("apps")
		return p.Status.Counts.Members == 300 && p.Status.Counts.Alive == 300
	})
	if env.currentDirective("server-2") == nil || env.acceptingLabel("server-2") != "false" {
		t.Error("a server is back in service, although it doesn't answer")
	}

	// The server resumes without its sessions, and answers again.
	hung.record.Sessions = nil
	hung.register()
	env.reportFromZones(hung, wire.ProbeOK, "a", "b", "c")
	env.eventually("the server is back in service", func() bool {
		return env.currentDirective("server-2") == nil && env.acceptingLabel("server-2") == "true"
	})
	env.eventually("other servers get a directive to give clients back", func() bool {
		a, b := env.currentDirective("server-0"), env.currentDirective("server-1")
		return a != nil && !a.Drain && a.ClientsToMove > 0 || b != nil && !b.Drain && b.ClientsToMove > 0
	})
	giver := left
	if env.currentDirective("server-0") == nil {
		giver = right
	}
	back := env.waitForOutcome(giver.pod.Name, v1alpha1.FailoverReturned, v1alpha1.ReasonMoving)
	hung.recordTakeovers(giver, int(*back.Spec.Count), 0)
	giver.setClientCount(giver.record.TotalSessions() - int(*back.Spec.Count))
	env.waitForOutcome(giver.pod.Name, v1alpha1.FailoverReturned, v1alpha1.ReasonMoved)
	env.eventually("that directive is withdrawn", func() bool { return env.currentDirective(giver.pod.Name) == nil })
	if env.acceptingLabel(giver.pod.Name) != "true" {
		t.Error("a server is out of service, although it only had to give clients back")
	}
}

func TestAdviseModeRecordsFailoverWithoutMovingClients(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-1"], wire.ProbeHung, "a", "b", "c")
	fo := env.waitForOutcome("server-1", v1alpha1.FailoverOverloaded, v1alpha1.ReasonAdvised)
	if !failover.IsFinished(fo) {
		t.Error("a Failover that only advises is not finished at once")
	}
	if fo.Spec.Mode != v1alpha1.ModeAdvise {
		t.Errorf("the Failover has the mode %q, want Advise", fo.Spec.Mode)
	}
	env.consistently("there is one Failover, and no clients are moved", time.Second, func() bool {
		return env.currentDirective("server-1") == nil && env.acceptingLabel("server-1") == "true" && len(env.listFailovers()) == 1
	})
}

func TestFailoverStopsWhenTwoOfThreeServersFail(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-0"], wire.ProbeHung, "a")
	env.reportFromZones(env.serversByPod["server-1"], wire.ProbeHung, "a")
	// The second observer reports both servers together, so both become Overloaded at the same time.
	env.reportFromZone("b", wire.ProbeHung, env.serversByPod["server-0"], env.serversByPod["server-1"])
	env.eventually("failover is stopped", func() bool {
		p := env.getPresence("servers")
		return hasCondition(p, v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonTooManyLost) && *p.Status.Counts.Overloaded == 2
	})
	env.consistently("no clients are moved", 500*time.Millisecond, func() bool {
		return len(env.listFailovers()) == 0 && env.currentDirective("server-0") == nil && env.currentDirective("server-1") == nil
	})
}

func TestANewLeaderContinuesAFailover(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	first, stop := env.startController("one")
	env.waitUntilReady(first)
	env.eventually("the first controller leads", first.Leading)
	second, _ := env.startController("two")
	env.waitUntilReady(second)
	hung := env.serversByPod["server-2"]
	env.reportFromZones(hung, wire.ProbeHung, "a", "b")
	env.serversByPod["server-0"].recordTakeovers(hung, 10, 0)
	env.eventually("ten clients have moved", func() bool {
		fo := env.findFailover("server-2", v1alpha1.FailoverOverloaded)
		return fo != nil && fo.Status.Moved == 10
	})
	if second.Leading() {
		t.Fatal("both controllers lead")
	}
	stop()
	env.eventually("the second controller leads", second.Leading)
	env.serversByPod["server-1"].recordTakeovers(hung, 90, 0)
	fo := env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonMoved)
	if fo.Status.Moved != 100 || len(env.listFailovers()) != 1 {
		t.Errorf("there are %d Failovers, and %d clients were moved; want 1 and 100", len(env.listFailovers()), fo.Status.Moved)
	}
}

func TestAReplicaThatDoesNotLeadWritesNothing(t *testing.T) {
	env := newTestEnv(t, 3)
	release := env.blockElection()
	p := env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("standby")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	env.eventually("the standby detects the failed server", func() bool {
		return c.loop.loadLatestJudgement().PodState(env.serversByPod["server-2"].name()).IsFailed()
	})
	env.consistently("the standby writes nothing", 500*time.Millisecond, func() bool {
		return len(env.listFailovers()) == 0 && env.currentDirective("server-2") == nil && env.acceptingLabel("server-2") == "true" &&
			env.getPresence("servers").ResourceVersion == p.ResourceVersion && env.getPresence("nodes").Name == ""
	})
	// The standby has received all evidence, so it acts as soon as it leads.
	release()
	env.waitForDirective("server-2")
}

func TestAPersonDrainsAServer(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise) // A Failover that a user creates works in every mode.
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	drain := &v1alpha1.Failover{
		Namespace: env.namespace, Name: "by-hand",
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-1"},
	}
	env.create(drain)
	d, _ := env.waitForDirective("server-1")
	if !d.Drain || len(d.Targets) != 2 || d.Failover != env.namespace+"/by-hand" {
		t.Errorf("the directive is %+v", d)
	}
	env.eventually("the pod is out of service", func() bool { return env.acceptingLabel("server-1") == "false" })
	drained := env.serversByPod["server-1"]
	env.serversByPod["server-0"].recordTakeovers(drained, 50, 0)
	env.serversByPod["server-2"].recordTakeovers(drained, 49, 0)
	drained.record.EndedSessions = 1 // One client has disconnected.
	drained.setClientCount(0)
	fo := env.waitForOutcome("server-1", v1alpha1.FailoverDrain, v1alpha1.ReasonMoved)
	if fo.Status.Moved != 99 || fo.Status.Lost != 1 || fo.Status.Pending != 0 {
		t.Errorf("at the end its status is %+v", fo.Status)
	}
	env.consistently("the drained server stays out of service, although it is Alive", 1500*time.Millisecond, func() bool {
		return env.currentDirective("server-1") != nil && env.acceptingLabel("server-1") == "false"
	})
	if err := env.api.Delete(t.Context(), fo); err != nil {
		t.Fatal(err)
	}
	env.eventually("the server is back in service after the Failover is deleted", func() bool {
		return env.currentDirective("server-1") == nil && env.acceptingLabel("server-1") == "true"
	})
}

func TestAFailoverThatIsDeletedIsCancelled(t *testing.T) {
	env := newTestEnv(t, 3)
	p := env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	env.waitForDirective("server-2")
	env.eventually("the pod is out of service", func() bool { return env.acceptingLabel("server-2") == "false" })
	// With the mode Off, the controller doesn't create the same Failover again.
	patch := client.MergeFrom(p.DeepCopy())
	p.Spec.Servers.Failover.Mode = v1alpha1.ModeOff
	if err := env.api.Patch(t.Context(), p, patch); err != nil {
		t.Fatal(err)
	}
	env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonCancelled)
	env.eventually("the server is back in service", func() bool {
		return env.currentDirective("server-2") == nil && env.acceptingLabel("server-2") == "true"
	})
	env.create(&v1alpha1.Failover{
		Namespace: env.namespace, Name: "by-hand",
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-0"},
	})
	env.waitForDirective("server-0")
	if err := env.api.DeleteAllOf(t.Context(), &v1alpha1.Failover{}, client.InNamespace(env.namespace)); err != nil {
		t.Fatal(err)
	}
	env.eventually("the second server is back in service, too", func() bool {
		return env.currentDirective("server-0") == nil && env.acceptingLabel("server-0") == "true"
	})
}
