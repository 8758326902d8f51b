package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/rollcall-dev/rollcall/test/sim/heartbeats"
)

// showScenario runs one scenario with heartbeat servers. It prints the events of the first run, and the results of all
// runs. It fails if a metric violates its limit, unless the scenario lists that as a known issue.
func showScenario(o options) error {
	sc, err := readScenario(o.scenario)
	if err != nil {
		return err
	}
	plot := heartbeats.PlotScenario(sc, o.seed)
	for _, line := range plot.EventLogLines() {
		fmt.Println(line)
	}
	if o.plotFile != "" {
		if err := writePlot(o.plotFile, plot); err != nil {
			return err
		}
	}
	result := heartbeats.Run(sc, o.seed)
	fmt.Println()
	result.WriteMetrics(os.Stdout)
	for _, m := range result.ViolatedLimits() {
		if m.KnownIssueReason == "" {
			return fmt.Errorf("%s has exceeded a limit", o.scenario)
		}
	}
	return nil
}

// readScenario reads a file, or a built-in scenario if there is no such file.
func readScenario(name string) (*heartbeats.Scenario, error) {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		sc, err := heartbeats.BuiltinScenario(name)
		if err != nil {
			return nil, fmt.Errorf("there is no file %s, and %w", name, err)
		}
		return sc, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	sc, err := heartbeats.ParseScenario(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return sc, nil
}

func writePlot(path string, plot *heartbeats.Plot) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(plot.WriteSVG(f), f.Close())
}
