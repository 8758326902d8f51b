package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/sim/heartbeats"
)

// plotPath is the picture of the scenario "stop" in the docs.
const plotPath = "docs/assets/sim-stop.svg"

// runHeartbeats runs the scenarios with heartbeat servers. It fails if a metric violates its limit, unless the
// scenario lists that as a known issue.
func runHeartbeats(o options) error {
	names := heartbeats.ScenarioNames()
	if o.only != "" {
		names = strings.Split(o.only, ",")
	}
	results, err := runScenarios(names, o.seed)
	if err != nil {
		return err
	}
	var b strings.Builder
	b.WriteString("Simulated heartbeat servers, with the scenarios of `test/sim/heartbeats/scenarios`. Times are in seconds. A dash means that the scenario has no such event.\n\n")
	heartbeats.WriteResultsTable(&b, names, results)
	b.WriteString("\n")
	heartbeats.WriteDemoComparisonTable(&b, names, results)
	wrongDecisions, unexpectedMisses := 0.0, 0
	for i, r := range results {
		wrongDecisions += r.Metrics["false.verdicts"] + r.Metrics["false.nodes"] + r.Metrics["false.failovers"] + r.Metrics["false.offline"]
		for _, m := range r.ViolatedLimits() {
			fmt.Fprintf(&b, "\nMISSED %s: %s\n", names[i], m)
			if m.KnownIssueReason == "" {
				unexpectedMisses++
			}
		}
	}
	fmt.Fprintf(&b, "\nWrong decisions in all %d scenarios: %.0f.\n", len(results), wrongDecisions)
	err = o.publish("sim-heartbeats", b.String())
	if err == nil && o.write {
		err = writeDocsPlot(o.seed)
	}
	if err == nil && unexpectedMisses > 0 {
		err = fmt.Errorf("%d figures aren't within their limits", unexpectedMisses)
	}
	return err
}

// runScenarios runs one scenario per processor at a time. It starts with those that probably take longest.
func runScenarios(names []string, seed uint64) ([]*heartbeats.Result, error) {
	scenarios, order := make([]*heartbeats.Scenario, len(names)), make([]int, len(names))
	for i, name := range names {
		var err error
		if scenarios[i], err = heartbeats.BuiltinScenario(name); err != nil {
			return nil, err
		}
		order[i] = i
	}
	estimatedCost := func(i int) float64 {
		s := scenarios[i].Cluster
		return scenarios[i].Duration.Seconds() * float64(scenarios[i].RunCount) * float64(20*s.Servers+12*s.Nodes+s.Clients/10)
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(estimatedCost(b), estimatedCost(a)) })
	results := make([]*heartbeats.Result, len(names))
	inParallel(len(order), func(n int) {
		i, began := order[n], time.Now()
		results[i] = heartbeats.Run(scenarios[i], seed)
		fmt.Fprintf(os.Stderr, "%-18s %5.1fs %5.0f million events\n", names[i], time.Since(began).Seconds(), float64(results[i].EventCount)/1e6)
	})
	return results, nil
}

func writeDocsPlot(seed uint64) error {
	sc, err := heartbeats.BuiltinScenario("stop")
	if err != nil {
		return err
	}
	return writePlot(plotPath, heartbeats.PlotScenario(sc, seed))
}
