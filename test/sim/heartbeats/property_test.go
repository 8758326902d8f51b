package heartbeats

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// drawScenario returns a small cluster with up to four random faults. They end three minutes before the run
// does.
func drawScenario(t *rapid.T) *Scenario {
	nodes := rapid.IntRange(3, 10).Draw(t, "nodes")
	sc := &Scenario{Cluster: DefaultClusterConfig(), RunCount: 1}
	cfg := &sc.Cluster
	cfg.Nodes, cfg.Zones = nodes, rapid.IntRange(1, 3).Draw(t, "zones")
	cfg.Servers = rapid.IntRange(2, min(nodes, 6)).Draw(t, "servers")
	cfg.Clients = cfg.Servers * rapid.SampledFrom([]int{5, 40, 200}).Draw(t, "share")
	cfg.Controllers = rapid.IntRange(1, 2).Draw(t, "controllers")
	cfg.HeartbeatInterval = rapid.SampledFrom([]time.Duration{2 * time.Second, 5 * time.Second}).Draw(t, "interval")
	one := func(kind string, n int) string {
		return fmt.Sprintf("%s-%d", kind, rapid.IntRange(0, n-1).Draw(t, kind))
	}
	location := func(label string) string {
		return rapid.SampledFrom([]string{one("zone", cfg.Zones), one("node", nodes), "store", "nodes", "clients", one("server", cfg.Servers)}).Draw(t, label)
	}
	last := time.Duration(0)
	for range rapid.IntRange(0, 4).Draw(t, "faults") {
		at := time.Duration(rapid.IntRange(4000, 30000).Draw(t, "at")) * time.Millisecond
		lasts := time.Duration(rapid.IntRange(200, 25000).Draw(t, "lasts")) * time.Millisecond
		verb := rapid.SampledFrom([]string{
			"stop", "hang", "crash", "slow", "kill", "cut", "cut", "lose", "stall", "starve", "bursts", "away", "unseat", "jump", "herd", "restart", "pause", "load",
		}).Draw(t, "verb")
		s := FaultStep{StartAt: at, FaultName: verb, Args: map[string]string{"for": lasts.String()}}
		switch verb {
		case "stop", "hang":
			s.TargetName = one("server", cfg.Servers)
		case "slow":
			s.TargetName, s.Args["by"] = one("server", cfg.Servers), fmt.Sprintf("%dms", rapid.IntRange(100, 3000).Draw(t, "by"))
		case "load":
			s.TargetName, s.Args["factor"] = one("server", cfg.Servers), fmt.Sprint(rapid.IntRange(10, 20000).Draw(t, "factor"))
		case "crash":
			s.TargetName, s.Args = one("server", cfg.Servers), map[string]string{"restart": lasts.String()}
		case "restart":
			s.TargetName, s.Args = one("server", cfg.Servers), map[string]string{"down": lasts.String()}
		case "kill":
			s.TargetName = one("node", nodes)
		case "stall":
			s.TargetName = one("agent", nodes)
		case "starve":
			s.TargetName, s.Args["run"], s.Args["period"] = one("node", nodes), "100ms", fmt.Sprintf("%dms", rapid.IntRange(200, 3000).Draw(t, "period"))
		case "bursts":
			s.TargetName, s.Args["every"], s.Args["last"] = "nodes", "10s", "1s"
		case "jump":
			s.TargetName, s.Args = rapid.SampledFrom([]string{one("agent", nodes), one("server", cfg.Servers)}).Draw(t, "whose"), map[string]string{"by": "20s"}
		case "herd":
			s.Args = map[string]string{"share": "0.5"}
		case "cut", "lose":
			s.Args["from"], s.Args["to"] = location("from"), location("to")
			if verb == "lose" {
				s.Args["share"] = "0.3"
			}
			if rapid.Bool().Draw(t, "oneway") {
				s.Args["oneway"] = "yes"
			}
		}
		last = max(last, at+lasts)
		sc.Steps = append(sc.Steps, s)
	}
	sc.Duration = max(last, 5*time.Second) + 180*time.Second
	if err := sc.Cluster.validate(); err != nil {
		t.Fatal(err)
	}
	for i := range sc.Steps {
		if err := sc.Steps[i].validate(&sc.Cluster); err != nil {
			t.Fatalf("%s: %v", sc.Steps[i], err)
		}
	}
	return sc
}

// TestProperties checks all Invariants in random scenarios. Each of three subtests runs the same 10 scenarios
// each time, or 50 at the full size. With `make sim`, each runs 1,000 new ones.
func TestProperties(t *testing.T) {
	useFixedSeed(t)
	for n := range 3 {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				for range n { // so that the three subtests draw different scenarios
					rapid.Uint64().Draw(t, "skipped")
				}
				checkProperties(t)
			})
		})
	}
}

// useFixedSeed draws the same random scenarios each time, unless -rapid.checks or RAPID_CHECKS is set.
func useFixedSeed(t *testing.T) {
	t.Helper()
	if f := flag.Lookup("rapid.checks"); f.Value.String() == f.DefValue && os.Getenv("RAPID_CHECKS") == "" {
		if err := errors.Join(flag.Set("rapid.checks", testsize.Choose("10", "50")), flag.Set("rapid.seed", "1")); err != nil {
			t.Fatal(err)
		}
	}
}

func checkProperties(t *rapid.T) {
	sc := drawScenario(t)
	seed := rapid.Uint64().Draw(t, "seed")
	cl := newSimCluster(sc.Cluster, seed)
	cl.scheduleSteps(sc.Steps)
	cl.runUntil(sc.Duration)
	cl.checker.checkFinalState()
	if len(cl.checker.violations) > 0 {
		var steps []string
		for _, s := range sc.Steps {
			steps = append(steps, s.String())
		}
		t.Fatalf("%s\nin %+v\n%s\nend %v\n%s", strings.Join(cl.checker.violations, "\n"), sc.Cluster, strings.Join(steps, "\n"), sc.Duration,
			strings.Join(PlotScenario(sc, seed).EventLogLines(), "\n")) // runs the same scenario again to print its events
	}
}

// TestPropertyChecksDetectViolations violates each Invariant, to test the checks themselves.
func TestPropertyChecksDetectViolations(t *testing.T) {
	cfg := DefaultClusterConfig()
	cfg.Clients = 300
	if err := cfg.validate(); err != nil {
		t.Fatal(err)
	}
	fresh := func() (*simCluster, *simController) {
		cl := newSimCluster(cfg, 1)
		cl.runUntil(5 * time.Second)
		return cl, cl.controllers[0]
	}
	// move returns a Failover that violates no Invariant.
	move := func(cl *simCluster, c *simController) (*assess.MemberGroup, *v1alpha1.Failover) {
		cl.checker.beginFault(kindServer, 0, true)
		by, pop := cl.observersByServer[0], c.lastResult.Group(installation.Namespace, serversPresenceName)
		pop.Judgement.Verdicts[serverName(0)] = verdict.Verdict{State: verdict.Overloaded, FailureProven: true, EvidenceSources: []string{by[0].Name, by[1].Name}}
		return pop, &v1alpha1.Failover{Namespace: installation.Namespace, Spec: v1alpha1.FailoverSpec{
			Server: "server-0", Reason: v1alpha1.FailoverOverloaded, Clients: 20,
			Targets: []v1alpha1.FailoverTarget{{Server: "server-1", Weight: 10}, {Server: "server-2", Weight: 10}},
		}}
	}
	breaks := map[Invariant]func(cl *simCluster, c *simController){
		InvariantTwoObserversAgree: func(cl *simCluster, c *simController) {
			pop, fo := move(cl, c)
			v := pop.Judgement.Verdicts[serverName(0)]
			v.EvidenceSources = v.EvidenceSources[:1]
			pop.Judgement.Verdicts[serverName(0)] = v
			cl.checker.checkNewFailover(c.lastResult, fo)
		},
		InvariantNoActionWhileFrozen: func(cl *simCluster, c *simController) {
			pop, fo := move(cl, c)
			pop.Judgement.Brake.FailoverStopped = true
			cl.checker.checkNewFailover(c.lastResult, fo)
		},
		InvariantFewServersOutOfService: func(cl *simCluster, c *simController) {
			pop, fo := move(cl, c)
			pop.PlanPodStates[1].OutOfService, pop.PlanPodStates[2].OutOfService = true, true
			fo.Spec.Targets = nil
			cl.checker.checkNewFailover(c.lastResult, fo)
		},
		InvariantHalfOfServersInService: func(cl *simCluster, c *simController) {
			pop, fo := move(cl, c)
			pop.PlanPodStates[1].OutOfService, pop.PlanPodStates[1].Verdict.IsOldFailure = true, true
			fo.Spec.Targets = fo.Spec.Targets[1:]
			cl.checker.checkNewFailover(c.lastResult, fo)
		},
		InvariantServersBelowCapacity: func(cl *simCluster, c *simController) {
			_, fo := move(cl, c)
			fo.Spec.Targets[0].Weight = 200
			cl.checker.checkNewFailover(c.lastResult, fo)
		},
		InvariantNoClientMovedTwice: func(cl *simCluster, _ *simController) {
			x := cl.clients[0]
			x.disconnectReason, x.moveCount, x.movedAt = disconnectRedirected, 1, cl.now-time.Second
			cl.checker.noteClientMoved(x, cl.servers[1])
		},
		InvariantNoClientFalselyOffline: func(cl *simCluster, _ *simController) { cl.clients[0].declareOffline() },
		InvariantFailoversFinish: func(cl *simCluster, _ *simController) {
			cl.failovers = append(cl.failovers, &trackedFailover{object: &v1alpha1.Failover{}})
		},
		InvariantAllClientsOnline: func(cl *simCluster, _ *simController) { cl.clients[0].state = clientWaitingToReconnect },
		InvariantLoadBalanced: func(cl *simCluster, _ *simController) {
			for _, x := range cl.clients[:40] {
				x.serverIndex = 0
			}
		},
	}
	for _, p := range Invariants {
		t.Run(string(p), func(t *testing.T) {
			cl, c := fresh()
			cl.checker.checkFinalState()
			_, fo := move(cl, c)
			cl.checker.checkNewFailover(c.lastResult, fo)
			if len(cl.checker.violations) > 0 {
				t.Fatalf("violated from the start: %v", cl.checker.violations)
			}
			cl, c = fresh()
			breaks[p](cl, c)
			cl.checker.checkFinalState()
			if !cl.checker.violatedInvariants[p] {
				t.Errorf("the check found only %v", cl.checker.violations)
			}
		})
	}
}

// checkFinalState checks what must hold once all faults have been over for a while.
func (o *runChecker) checkFinalState() {
	lost, unfinished, _ := o.cluster.endOfRunStats()
	if unfinished > 0 {
		o.noteViolation(InvariantFailoversFinish, fmt.Sprintf("%d haven't", unfinished))
	}
	if lost > 0 {
		o.noteViolation(InvariantAllClientsOnline, fmt.Sprintf("%d aren't", lost))
	}
	loads, total := make([]int, len(o.cluster.servers)), 0
	for _, c := range o.cluster.clients {
		if c.state == clientOnline && !c.offline {
			loads[c.serverIndex]++
			total++
		}
	}
	// The controller doesn't rebalance small differences in load, so they are tolerated here.
	mean := float64(total) / float64(len(loads))
	if over := float64(slices.Max(loads)) - max(plan.MaxLoadRatioAfterFailure*mean, mean+plan.MinClientsAboveMean); over > 0 {
		o.noteViolation(InvariantLoadBalanced, fmt.Sprintf("one has %.0f clients too many", over))
	}
}
