package heartbeats

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/testsize"
)

func mustLoadScenario(t testing.TB, name string) *Scenario {
	t.Helper()
	sc, err := BuiltinScenario(name)
	if err != nil {
		t.Fatal(err)
	}
	return sc
}

// quickScenarios take a few seconds. `make sim` runs all scenarios.
var quickScenarios = []string{"demo_stop", "demo_kill", "demo_slow", "node_3", "oneway", "partition", "clocks", "starved", "etcd_away", "leader_change", "observers", "unrelated", "spreading", "node_with_clients", "slow_handshakes", "all_late"}

func TestLibraryScenariosStayWithinLimits(t *testing.T) {
	for _, name := range quickScenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sc := mustLoadScenario(t, name)
			runs := testsize.Choose(1, 3)
			if name == "node_with_clients" { // its limits are sums of several runs
				runs = 3
			}
			sc.RunCount = min(sc.RunCount, runs)
			for _, m := range Run(sc, 7).ViolatedLimits() {
				if m.KnownIssueReason == "" {
					t.Error(m)
				}
			}
		})
	}
}

func TestClientsThatHangUpOnLateServersCauseStorm(t *testing.T) {
	sc := mustLoadScenario(t, "all_late")
	sc.RunCount, sc.Cluster.KeepLateConnections = 1, false
	if m := Run(sc, 7).Metrics; m["moves.max"] <= 2 {
		t.Errorf("no client changed its server more than twice: %v", m)
	}
}

func TestEveryScenarioOfTheLibraryCanBeRead(t *testing.T) {
	names := ScenarioNames()
	if len(names) < 20 {
		t.Errorf("the library has %d scenarios", len(names))
	}
	for _, name := range names {
		sc := mustLoadScenario(t, name)
		if sc.Title == "" || len(sc.Limits) == 0 {
			t.Errorf("%s has no title or no limits", name)
		}
		for _, s := range sc.Steps {
			again, err := parseStep(strings.Fields(s.String()))
			if err != nil || again.String() != s.String() {
				t.Errorf("%s: %q is read as %q: %v", name, s, again, err)
			}
		}
	}
}

func TestSameSeedGivesSameRun(t *testing.T) {
	sc := mustLoadScenario(t, "demo_stop")
	sc.RunCount = 1
	a, b, c := Run(sc, 3), Run(sc, 3), Run(sc, 4)
	if !maps.Equal(a.Metrics, b.Metrics) || a.EventCount != b.EventCount {
		t.Errorf("two runs of one seed:\n%v\n%v", a.Metrics, b.Metrics)
	}
	if a.EventCount == c.EventCount {
		t.Error("another seed leads to the same run")
	}
}

func TestParseScenarioExplainsErrors(t *testing.T) {
	for text, want := range map[string]string{
		"world servers=0":                      "servers=0 is not between",
		"world server=3":                       "unknown setting",
		"world servers=many":                   "servers=many",
		"world clients=300000":                 "clients=300000",
		"world mode=Perhaps":                   "mode=Perhaps",
		"10s":                                  "TIME VERB",
		"soon stop server-1":                   "soon",
		"10s explode server-1":                 "unknown verb",
		"10s stop server-9":                    `no "server-9"`,
		"10s stop node-1":                      "node-1",
		"10s slow server-1":                    "by= is missing",
		"10s slow server-1 by=fast":            "by=fast",
		"10s stop server-1 share=2":            "unknown argument share",
		"10s lose from=all to=all share=2":     "from 0 to 1",
		"10s stop":                             "subject is missing",
		"-5s stop server-1":                    "-5s is negative",
		"10s stop server-1\nend 3s":            "line 1: 10s stop: the scenario ends before that, at 3s",
		"# only words":                         "the scenario is empty",
		"end -1s":                              "above 0",
		"10s cut from=moon to=all":             `no place "moon"`,
		"10s stop server-1 server-2":           "KEY=VALUE",
		"expect verdict.p99 < 2s":              "FIGURE",
		"expect happiness >= 1":                "unknown figure",
		"repeat 0":                             "repeat 0",
		"end never":                            "never",
		"known missed":                         "reason",
		"10s stop servers pick=0 each=1s":      "pick=0",
		"10s lose from=all to=all share=third": "third",
		"10s starve node-1 run=0s period=0s":   "period=0s",
		"10s bursts node-1 every=1s last=0s":   "last=0s",
		"world grace=-1s":                      "grace=-1s",
	} {
		_, err := ParseScenario(strings.NewReader(text))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want something with %q", text, err, want)
		}
	}
}

func TestPlotIsValidSVG(t *testing.T) {
	var b bytes.Buffer
	p := PlotScenario(mustLoadScenario(t, "demo_slow"), 1)
	if err := p.WriteSVG(&b); err != nil {
		t.Fatal(err)
	}
	lines := 0
	for d := xml.NewDecoder(&b); ; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if e, ok := token.(xml.StartElement); ok && e.Name.Local == "polyline" {
			lines++
		}
	}
	if lines != 3 {
		t.Errorf("%d curves, want one for each server", lines)
	}
	if len(p.EventLogLines()) < 5 {
		t.Errorf("notes: %v", p.EventLogLines())
	}
}

// BenchmarkDecision measures one decision of package core about 1,000 servers and 5,000 nodes.
func BenchmarkDecision(b *testing.B) {
	cfg := DefaultClusterConfig()
	cfg.Servers, cfg.Nodes, cfg.Clients = 1000, 5000, 0
	if err := cfg.validate(); err != nil {
		b.Fatal(err)
	}
	cl := newSimCluster(cfg, 1)
	cl.runUntil(4 * time.Second)
	c := cl.controllers[0]
	if !c.isLeader() || c.lastResult.NodeJudgement.Brake.FailoverStopped {
		b.Fatal("the controller is not ready")
	}
	b.ReportAllocs()
	for b.Loop() {
		c.core.Decide(c.clock(), 0)
	}
}
