// Command sim runs the scenarios of internal/sim, and compares Rollcall with other ways to detect failures.
// The exit status is 1 if a metric violates its limit, unless the scenario lists that as a known issue.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
	"github.com/rollcall-dev/rollcall/internal/sim"
	"github.com/rollcall-dev/rollcall/internal/sim/spread"
)

func main() {
	seed := flag.Uint64("seed", 1, "`seed` for all random decisions")
	only := flag.String("only", "", "run only these `scenarios`, separated by commas. spread: compare ways to even connections")
	docs := flag.String("docs", "", "update the results in the docs in this `directory`")
	rivals := flag.Bool("rivals", true, "also run the other ways to detect failures")
	flag.Parse()
	if err := run(*seed, *only, *docs, *rivals); err != nil {
		fmt.Fprintln(os.Stderr, "sim: "+err.Error())
		os.Exit(1)
	}
}

func run(seed uint64, only, docs string, withAlternatives bool) error {
	if only == "" || only == rebalancingSectionName {
		if err := compareRebalancing(seed, docs); err != nil || only == rebalancingSectionName {
			return err
		}
	}
	names := sim.ScenarioNames()
	if only != "" {
		names = strings.Split(only, ",")
	}
	scenarios := make([]*sim.Scenario, len(names))
	for i, name := range names {
		var err error
		if scenarios[i], err = sim.BuiltinScenario(name); err != nil {
			return err
		}
	}
	began := time.Now()
	results := runScenarios(names, scenarios, seed, withAlternatives)
	events := uint64(0)
	for _, r := range results {
		events += r.EventCount
	}
	fmt.Println()
	sim.WriteResultsTable(os.Stdout, names, results)
	if withAlternatives {
		fmt.Println()
		sim.WriteBaselineTable(os.Stdout, names, results)
	}
	fmt.Println()
	sim.WriteDemoComparisonTable(os.Stdout, names, results)
	fmt.Printf("\n%d scenarios, %.0f million events in %s.\n", len(names), float64(events)/1e6, time.Since(began).Round(time.Second))
	unexpectedMisses := 0
	for i, r := range results {
		for _, m := range r.ViolatedLimits() {
			fmt.Printf("MISSED %s: %s\n", names[i], m)
			if m.KnownIssueReason == "" {
				unexpectedMisses++
			}
		}
	}
	if docs != "" {
		if err := updateDocs(docs, names, results, seed); err != nil {
			return err
		}
	}
	if unexpectedMisses > 0 {
		return fmt.Errorf("%d figures aren't within their limits", unexpectedMisses)
	}
	return nil
}

// rebalancingSectionName selects the comparison of rebalancing strategies (package spread) on the command
// line. It is also the name of that comparison's section in the docs.
const rebalancingSectionName = "spread"

// compareRebalancing compares ways to balance the connections of a Service.
func compareRebalancing(seed uint64, docs string) error {
	var b strings.Builder
	if err := spread.WriteTable(&b, seed); err != nil {
		return err
	}
	fmt.Println(b.String())
	if docs == "" {
		return nil
	}
	return section.Write(filepath.Join(docs, "contributing", "benchmarks.md"), rebalancingSectionName, b.String())
}

// runScenarios runs one scenario per processor at a time. It starts with those that probably take longest.
func runScenarios(names []string, scenarios []*sim.Scenario, seed uint64, withAlternatives bool) []*sim.Result {
	order := make([]int, len(names))
	for i := range order {
		order[i] = i
	}
	estimatedCost := func(i int) float64 {
		s := scenarios[i].Cluster
		return scenarios[i].Duration.Seconds() * float64(scenarios[i].RunCount) * float64(20*s.Servers+12*s.Nodes+s.Clients/10)
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(estimatedCost(b), estimatedCost(a)) })
	results := make([]*sim.Result, len(names))
	var wg sync.WaitGroup
	var mu sync.Mutex
	next := make(chan int)
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for i := range next {
				at := time.Now()
				results[i] = sim.Run(scenarios[i], seed, withAlternatives)
				mu.Lock()
				fmt.Fprintf(os.Stderr, "%-18s %5.1fs\n", names[i], time.Since(at).Seconds())
				mu.Unlock()
			}
		})
	}
	for _, i := range order {
		next <- i
	}
	close(next)
	wg.Wait()
	return results
}

// documentedScenarios are the scenarios in the docs.
var documentedScenarios = []string{"stop", "hang", "slow", "node_100", "overload_hard", "soak"}

// updateDocs updates docs/contributing/benchmarks.md and the picture in it.
func updateDocs(dir string, names []string, results []*sim.Result, seed uint64) error {
	var b strings.Builder
	var docNames []string
	var docResults []*sim.Result
	for _, name := range documentedScenarios {
		if i := slices.Index(names, name); i >= 0 {
			docNames, docResults = append(docNames, name), append(docResults, results[i])
		}
	}
	sim.WriteBaselineTable(&b, docNames, docResults)
	wrongDecisions, missed := 0.0, []string{"none"}
	for i, r := range results {
		wrongDecisions += r.Metrics["false.verdicts"] + r.Metrics["false.nodes"] + r.Metrics["false.failovers"] + r.Metrics["false.offline"]
		for _, m := range r.ViolatedLimits() {
			missed = append(missed, names[i]+": "+m.Limit.SourceText)
		}
	}
	if len(missed) > 1 {
		missed = missed[1:]
	}
	fmt.Fprintf(&b, "\nWrong decisions of Rollcall in all %d scenarios: %.0f. Missed limits: %s.\n", len(results), wrongDecisions, strings.Join(missed, ", "))
	if err := section.Write(filepath.Join(dir, "contributing", "benchmarks.md"), "simulator", b.String()); err != nil {
		return err
	}
	sc, err := sim.BuiltinScenario("stop")
	if err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(dir, "assets", "sim-stop.svg"))
	if err != nil {
		return err
	}
	return errors.Join(sim.PlotScenario(sc, seed).WriteSVG(f), f.Close())
}
