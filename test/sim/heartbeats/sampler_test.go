package heartbeats

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// runWithCgroups runs a scenario with cgroups. Ten times per second, it calls the function each with what
// the controller knows about server-0.
func runWithCgroups(t *testing.T, lines string, each func(at time.Duration, k verdict.KernelObservation, v verdict.Verdict)) *simCluster {
	t.Helper()
	sc, err := ParseScenario(strings.NewReader("# Strained.\nworld servers=6 nodes=12 zones=3 clients=3000 controllers=1 cgroups=true\n" + lines + "\nend 60s\nexpect failovers = 0\n"))
	if err != nil {
		t.Fatal(err)
	}
	cl := newSimCluster(sc.Cluster, 7)
	cl.scheduleSteps(sc.Steps)
	for at := time.Duration(0); at <= sc.Duration; at += 100 * time.Millisecond {
		cl.runUntil(at)
		c := cl.controllers[0]
		pop := c.lastResult.Group(installation.Namespace, serversPresenceName)
		each(at, pop.Evidence[cl.servers[0].name].Kernel, pop.Judgement.Verdicts[cl.servers[0].name])
	}
	return cl
}

func TestThrottledServerThatAnswersInTimeIsHealthy(t *testing.T) {
	for _, tt := range []struct {
		name, lines string
		throttled   bool // the severer reports the server as throttled
	}{
		{"a tenth of a CPU", "10s starve server-0 run=10ms period=100ms for=30s", true},
		{"stalls of 400 ms", "10s starve server-0 run=1600ms period=2s for=40s", false},
		{"nothing", "", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			throttled := false
			cl := runWithCgroups(t, tt.lines, func(at time.Duration, k verdict.KernelObservation, v verdict.Verdict) {
				throttled = throttled || k.PressureKind != ""
				if v.State == verdict.Overloaded {
					t.Fatalf("after %v, the server is %s: %s", at, v.State, v.Message)
				}
			})
			if throttled != tt.throttled {
				t.Errorf("reported as throttled: %v", throttled)
			}
			if len(cl.failovers) > 0 {
				t.Errorf("got %d Failovers", len(cl.failovers))
			}
		})
	}
}

// This server runs for 50 ms in each 2.5 s, so it answers late. Its cgroup is evidence too, and the message
// names it as the reason.
func TestThrottledServerThatAnswersLateIsOverloaded(t *testing.T) {
	var found verdict.Verdict
	runWithCgroups(t, "10s starve server-0 run=50ms period=2500ms for=20s", func(at time.Duration, _ verdict.KernelObservation, v verdict.Verdict) {
		if v.FailureProven && strings.Contains(v.Message, "throttled") && found.State == "" {
			found = v
		}
		if v.State == verdict.Overloaded && at < 11*time.Second {
			t.Fatalf("after %v, the server is %s: %s", at, v.State, v.Message)
		}
	})
	if found.State != verdict.Overloaded || !strings.Contains(found.Message, "its pod was throttled ") {
		t.Errorf("the server is %s: %s", found.State, found.Message)
	}
}
