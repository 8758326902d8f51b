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
	servers = 3
	// patience limits each wait. It is long, because the machine may be busy.
	patience = 2 * time.Minute
)

func TestHungServerIsDetectedWithFewAgents(t *testing.T) {
	if testing.Short() {
		t.Skip("runs complete installations")
	}
	binary := harness.Build(t, "cmd/rollcall")
	for _, machines := range []int{2, 1} {
		t.Run(fmt.Sprintf("%d machines", machines), func(t *testing.T) { found(t, binary, machines) })
	}
}

// found pauses each server in turn, and checks that Rollcall detects it.
func found(t *testing.T, binary string, machines int) {
	ctx := t.Context()
	w, err := installation.Start(ctx, installation.Config{
		Servers: servers, Agents: machines, Controllers: 1, Capacity: 1000, Binary: binary,
	})
	t.Cleanup(w.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
	}
	wait := func(what string, done func() bool) {
		t.Helper()
		if err := w.WaitFor(ctx, what, patience, done); err != nil {
			t.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
		}
	}
	view := watch(ctx, w.Store)
	wait("other parts to observe the servers in place of agents", func() bool {
		return view.observed(func(a record.FallbackAssignment, said map[string]record.Observation) bool {
			// Each server needs three observers. The agent on its own node doesn't count.
			if len(a.Observers) != min(3-(machines-1), servers) {
				return false
			}
			for _, s := range a.Observers {
				if o := said[s.Name]; o.BootTime != s.BootTime || o.Result != wire.ProbeOK {
					return false
				}
			}
			return true
		})
	})
	wait("the condition FewObservers to be false", func() bool {
		p, err := w.ServersPresence(ctx)
		return err == nil && meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionFewObservers)
	})

	for i := range servers {
		name := installation.ServerName(i)
		hung := time.Now()
		if err := w.Process(name).Pause(); err != nil {
			t.Fatal(err)
		}
		var told v1alpha1.MemberStatus
		wait(name+" to be reported as Overloaded", func() bool {
			p, err := w.ServersPresence(ctx)
			if err != nil {
				return false
			}
			for _, m := range p.Status.NotAlive {
				if m.Name == name && m.State == "Overloaded" {
					told = m
					return true
				}
			}
			return false
		})
		t.Logf("%s was detected after %s: %s", name, time.Since(hung).Round(100*time.Millisecond), told.Message)
		if !two(told.Message) {
			t.Errorf("%s was reported because of a single observer: %s", name, told.Message)
		}
		if err := w.Process(name).Resume(); err != nil {
			t.Fatal(err)
		}
		wait("all servers to be alive again", func() bool { return w.HasAliveServers(ctx, servers) })
	}
}

var (
	// voices matches the observers, which a status message names in parentheses.
	voices = regexp.MustCompile(`observers? \(([^)]*)\)`)
	// others are messages about evidence that doesn't come from observers.
	others = []string{"its record in etcd has expired", "clients leave it", "its own work queue delays requests", "is dead"}
)

// two reports whether a status message names observers on two nodes, or other evidence.
func two(message string) bool {
	for _, o := range others {
		if strings.Contains(message, o) {
			return true
		}
	}
	machines := map[string]bool{}
	for _, m := range voices.FindAllStringSubmatch(message, -1) {
		for v := range strings.SplitSeq(m[1], ", ") {
			name, machine, standsIn := strings.Cut(v, " on ")
			if !standsIn {
				machine = name
			}
			machines[machine] = true
		}
	}
	return len(machines) >= 2
}

func TestObserversOnOneNodeDontCountAsTwo(t *testing.T) {
	for message, want := range map[string]bool{
		"2 of 3 observers (node-2, server:s:b on node-1) wait 1.4s":            true,
		"2 of 3 observers (node-2, server:s:b on node-2) wait 1.4s":            false,
		"3 of 3 observers (a on node-1, b on node-1, c on node-1) wait":        false,
		"1 of 1 observers (a on node-1) waits; its record in etcd has expired": true,
	} {
		if got := two(message); got != want {
			t.Errorf("%q: %v", message, got)
		}
	}
}
