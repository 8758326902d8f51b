package fewnodes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

const (
	serverCount = 3
	// waitTimeout limits each wait. It is long, because the machine may be busy.
	waitTimeout = 2 * time.Minute
)

func TestHungServerIsDetectedWithFewAgents(t *testing.T) {
	if testing.Short() {
		t.Skip("runs complete installations")
	}
	binary := harness.Build(t, "cmd/rollcall")
	for _, nodes := range []int{2, 1} {
		t.Run(fmt.Sprintf("%d machines", nodes), func(t *testing.T) {
			t.Parallel()
			checkHangsAreDetected(t, binary, nodes)
		})
	}
}

// checkHangsAreDetected pauses each server in turn, and checks that Rollcall detects it.
func checkHangsAreDetected(t *testing.T, binary string, nodes int) {
	ctx := t.Context()
	inst, err := installation.Start(ctx, installation.Config{
		Servers: serverCount, Agents: nodes, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: binary,
	})
	t.Cleanup(inst.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
	wait := func(what string, done func() bool) {
		t.Helper()
		if err := inst.WaitFor(ctx, what, waitTimeout, done); err != nil {
			t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
		}
	}
	view := watchObservers(ctx, inst.Store)
	wait("other parts to observe the servers in place of agents", func() bool {
		return view.allServersSatisfy(func(a record.FallbackProbeAssignment, observations map[string]record.Observation) bool {
			// Each server needs three observers. The agent on its own node doesn't count.
			if len(a.Observers) != min(3-(nodes-1), serverCount) {
				return false
			}
			for _, s := range a.Observers {
				if o := observations[s.Name]; o.ObserverBootTime != s.BootTime || o.Result != wire.ProbeOK {
					return false
				}
			}
			return true
		})
	})
	wait("the condition FewObservers to be false", func() bool {
		p, err := inst.ServersPresence(ctx)
		return err == nil && meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionFewObservers)
	})

	for i := range serverCount {
		name := installation.ServerName(i)
		pausedAt := time.Now()
		if err := inst.Process(name).Pause(); err != nil {
			t.Fatal(err)
		}
		var status v1alpha1.MemberStatus
		wait(name+" to be reported as Overloaded", func() bool {
			p, err := inst.ServersPresence(ctx)
			if err != nil {
				return false
			}
			for _, m := range p.Status.NotAlive {
				if m.Name == name && m.State == "Overloaded" {
					status = m
					return true
				}
			}
			return false
		})
		t.Logf("%s was detected after %s: %s", name, time.Since(pausedAt).Round(100*time.Millisecond), status.Message)
		if !hasTwoSources(status.Message) {
			t.Errorf("%s was reported because of a single observer: %s", name, status.Message)
		}
		if err := inst.Process(name).Resume(); err != nil {
			t.Fatal(err)
		}
		wait("all servers to be alive again", func() bool { return inst.HasAliveServers(ctx, serverCount) })
	}
}

var (
	// observerListPattern matches the observers, which a status message names in parentheses.
	observerListPattern = regexp.MustCompile(`observers? \(([^)]*)\)`)
	// otherEvidenceMessages are messages about evidence that doesn't come from observers.
	otherEvidenceMessages = []string{"its record in etcd has expired", "clients leave it", "its own work queue delays requests", "is dead"}
)

// hasTwoSources reports whether a status message names observers on two nodes, or other evidence.
func hasTwoSources(message string) bool {
	for _, o := range otherEvidenceMessages {
		if strings.Contains(message, o) {
			return true
		}
	}
	nodes := map[string]bool{}
	for _, m := range observerListPattern.FindAllStringSubmatch(message, -1) {
		for v := range strings.SplitSeq(m[1], ", ") {
			name, node, isFallback := strings.Cut(v, " on ")
			if !isFallback {
				node = name
			}
			nodes[node] = true
		}
	}
	return len(nodes) >= 2
}

func TestObserversOnOneNodeDontCountAsTwo(t *testing.T) {
	for message, want := range map[string]bool{
		"2 of 3 observers (node-2, server:s:b on node-1) wait 1.4s":            true,
		"2 of 3 observers (node-2, server:s:b on node-2) wait 1.4s":            false,
		"3 of 3 observers (a on node-1, b on node-1, c on node-1) wait":        false,
		"1 of 1 observers (a on node-1) waits; its record in etcd has expired": true,
	} {
		if got := hasTwoSources(message); got != want {
			t.Errorf("%q: %v", message, got)
		}
	}
}
