// Command cases judges Rollcall by what real clients see. hack/e2e starts it on the lab.
//
// A case is a program, its clients, a fault and expectations: see the files table_*.go. It runs in a namespace that
// Rollcall watches, and at the same time in a twin that Rollcall ignores. Light cases share the cluster.
//
// The run fails if an expectation doesn't hold. A case that the machine has disturbed is repeated, and never passes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/results"
)

var (
	onlyQuick       = flag.Bool("quick", false, "run only the cases of `make e2e`")
	compare         = flag.Bool("handover", false, "run the cases that compare the handover with its rivals instead")
	compareGRPC     = flag.Bool("grpc", false, "run the cases that compare the libraries and proxies of gRPC instead")
	compareRetries  = flag.Bool("retries", false, "run the cases of a blocking request that its client repeats instead")
	compareSlow     = flag.Bool("slow", false, "run only the cases of slow pods, and compare their answer times")
	compareRollouts = flag.Bool("rollouts", false, "run the rollouts, scale-downs and node drains instead")
	comparePreStop  = flag.Bool("prestop", false, "run the rollouts of pods that have no preStop hook of their own instead")
	compareCrowds   = flag.Bool("crowds", false, "run the cases with thousands of clients on one pod instead")
	onCilium        = flag.Bool("cilium", false, "run the cases on Cilium instead")
	onVM            = flag.Bool("vm", false, "run the cases on a virtual machine with systemd, cgroups v2 and AppArmor instead")
	list            = flag.Bool("list", false, "only list the cases")
	listLabs        = flag.Bool("labs", false, "only list the labs that the cases need, as NODES/NETWORK")
	asksRelease     = flag.Bool("needs-release", false, "only print whether a case needs the image of the last release")
	currentLab      = flag.String("lab", "", "run only the cases for this `lab`")
	earlierLabs     = flag.String("after", "", "with -lab, add the saved results of these `labs`, separated by spaces")
	outputDir       = flag.String("o", "bin/e2e/cases", "`directory` for the results, and for the logs of failed cases")
	resume          = flag.Bool("resume", false, "keep the results in that directory that have passed on the same inputs")
	inputs          = flag.String("inputs", "", "the `checksum` of the files that the results depend on")
	maxPods         = flag.Int("pods", 40, "how many pods the light cases may have that run at the same time")
	helmValues      = flag.String("set", "", "more Helm `values` for each installation")
	installed       = flag.Bool("installed", false, "use the installation that exists for all cases, and leave it there")
)

func main() {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: cases [FLAG...] [PATTERN...]\nA pattern, such as pause*, selects cases by name.")
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	if cancel(); err != nil {
		fmt.Fprintln(os.Stderr, "cases:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	selected, err := selectCases(flag.Args())
	if err != nil || *list {
		for _, c := range selected {
			fmt.Printf("%-36s %s: %s\n", c.name, c.server.text, c.fault.text)
		}
		return err
	}
	if *asksRelease {
		fmt.Println(slices.ContainsFunc(selected, func(c testCase) bool { return c.needs == lastRelease }))
		return nil
	}
	root, err := assets.RepoRoot()
	if err != nil {
		return err
	}
	saved := savedResults{dir: *outputDir, tablesDir: filepath.Join(root, "test", "results"), inputs: *inputs}
	labs := labsOf(selected, saved.hasFailed)
	if *listLabs {
		fmt.Println(strings.Join(labs, "\n"))
		return nil
	}
	if *currentLab != "" {
		if !slices.Contains(labs, *currentLab) {
			return fmt.Errorf("no selected case needs the lab %s. The flag -labs shows those that they need", *currentLab)
		}
		labsSoFar := append(strings.Fields(*earlierLabs), *currentLab)
		selected = slices.DeleteFunc(selected, func(c testCase) bool { return !slices.Contains(labsSoFar, c.lab()) })
	}
	c, err := connect(ctx, root)
	if err != nil {
		return err
	}
	c.helmValues = *helmValues
	if !*installed && c.run(ctx, "helm status rollcall -n %s", systemNamespace) == nil {
		c.installed = unknownInstallation
	}
	reports, err := c.runCases(ctx, selected, saved)
	if !*installed {
		err = errors.Join(err, c.uninstall(context.WithoutCancel(ctx)))
	}
	err = errors.Join(err, c.run(context.WithoutCancel(ctx), "kubectl delete namespaces -l %s --wait=false", sideLabel))
	if reports == nil {
		return err
	}
	return errors.Join(err, publish(selected, reports))
}

// labsOf returns the labs that the cases need. Those of failed cases come first.
func labsOf(cases []testCase, hasFailed func(name string) bool) (labs []string) {
	failedCases := slices.DeleteFunc(slices.Clone(cases), func(c testCase) bool { return !hasFailed(c.name) })
	for _, c := range slices.Concat(failedCases, cases) {
		if !slices.Contains(labs, c.lab()) {
			labs = append(labs, c.lab())
		}
	}
	return labs
}

func selectCases(patterns []string) ([]testCase, error) {
	matches := func(pattern string, c testCase) bool { ok, _ := path.Match(pattern, c.name); return ok }
	all := allCases()
	switch {
	case *compare:
		all = comparisonCases()
	case *compareGRPC:
		all = grpcComparisonCases()
	case *compareRetries:
		all = retryComparisonCases()
	case *compareSlow:
		all = slowCases()
	case *compareRollouts:
		all = rolloutCases()
	case *comparePreStop:
		all = preStopCases()
	case *compareCrowds:
		all = crowdCases()
	case *onCilium:
		all = ciliumCases()
	case *onVM:
		all = vmCases
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(all, func(c testCase) bool { return matches(pattern, c) }) {
			return nil, fmt.Errorf("no case is named %s. The flag -list shows all", pattern)
		}
	}
	return slices.DeleteFunc(all, func(c testCase) bool {
		return *onlyQuick && !c.isQuick || *installed && c.needs.isChangedByCase() ||
			len(patterns) > 0 && !slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, c) })
	}), nil
}

// publish writes the tables. Only a run of all cases without further Helm values replaces those in the repository.
func publish(selected []testCase, reports []report) error {
	var errs []error
	for name, text := range formatTables(reports) {
		errs = append(errs, os.WriteFile(filepath.Join(*outputDir, name+".md"), []byte(text), 0o644))
		if len(selected) == len(allCases()) && *helmValues == "" {
			errs = append(errs, results.Write(name, "make e2e-all", text))
		}
	}
	if text := formatRecommended(selected, reports); text != "" && *helmValues == "" && !*installed {
		errs = append(errs, results.Write(recommendedTable, "hack/e2e cases 'recommended-*'", text))
	}
	if text := formatSessions(selected, reports); text != "" && *helmValues == "" {
		errs = append(errs, results.Write(sessionsTable, "hack/e2e cases 'sessions-*'", text))
	}
	if slices.EqualFunc(selected, chainCases(), func(a, b testCase) bool { return a.name == b.name }) && *helmValues == "" {
		errs = append(errs, results.Write(chainsTable, "hack/e2e cases 'chain-*'", formatTables(reports)[chainsTable]))
	}
	if *compare && len(selected) == len(comparisonCases()) {
		errs = append(errs, results.Write(handoverTable, "make measure NAME=handover", formatComparison(selected, reports)))
	}
	if *compareGRPC && len(selected) == len(grpcComparisonCases()) {
		errs = append(errs, results.Write(grpcTable, "make measure NAME=grpc", formatGRPCComparison(selected, reports)))
	}
	if *compareRetries && len(selected) == len(retryComparisonCases()) {
		errs = append(errs, results.Write(retriesTable, "make measure NAME=retries", formatRetries(selected, reports)))
	}
	if *compareSlow {
		text := formatSlowComparison(selected, reports)
		errs = append(errs, os.WriteFile(filepath.Join(*outputDir, slowTable+".md"), []byte(text), 0o644))
		if len(selected) == len(slowCases()) {
			errs = append(errs, results.Write(slowTable, "make measure NAME=slow-pods", text))
		}
	}
	if *compareRollouts {
		text := formatRollouts(selected, reports)
		errs = append(errs, os.WriteFile(filepath.Join(*outputDir, rolloutsTable+".md"), []byte(text), 0o644))
		if len(selected) == len(rolloutCases()) {
			errs = append(errs, results.Write(rolloutsTable, "make measure NAME=rollouts", text))
		}
	}
	if *comparePreStop {
		text := formatPreStop(selected, reports)
		errs = append(errs, os.WriteFile(filepath.Join(*outputDir, preStopTable+".md"), []byte(text), 0o644))
		if len(selected) == len(preStopCases()) {
			errs = append(errs, results.Write(preStopTable, "make measure NAME=prestop", text))
		}
	}
	if *compareCrowds && len(selected) == len(crowdCases()) {
		errs = append(errs, results.Write(crowdsTable, "make measure NAME=crowds", formatCrowds(selected, reports)))
	}
	if *onCilium && len(selected) == len(ciliumCases()) {
		errs = append(errs, results.Write(ciliumTable, "hack/e2e cases -cilium", formatTables(reports)[casesTable]))
	}
	var red []string
	for i, r := range reports {
		if r.Verdict.failsRun() {
			red = append(red, selected[i].name)
		}
	}
	return errors.Join(append(errs, unless(len(red) == 0, "%d of %d cases fail the run: %s. Their logs are in %s", len(red), len(reports), strings.Join(red, ", "), *outputDir))...)
}
