package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/internal/plaintext"
	"github.com/rollcall-dev/rollcall/internal/sim/heartbeats"
)

// exitInterrupted is the exit status after a signal, as in shells: 128 + SIGINT.
const exitInterrupted = 130

func simulateCommand() *cobra.Command {
	var o struct {
		seed     uint64
		plotFile string
	}
	cmd := &cobra.Command{
		Use:   "simulate FILE",
		Short: "Run a scenario in simulated time, and print what happened",
		Long: `Run a scenario in simulated time. Detection and failover follow the same rules as in
the controller.

FILE is a scenario file, or the name of a built-in scenario. The command prints the
events of the first run, the results of all runs, and the limits that were exceeded. The
exit status is 1 if one was exceeded that the scenario doesn't list as known.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			sc, err := readScenario(args[0])
			if err != nil {
				return err
			}
			// Exit on a signal: the simulation takes no context, and has nothing to clean up.
			defer context.AfterFunc(cmd.Context(), func() { os.Exit(exitInterrupted) })()
			out := cmd.OutOrStdout()
			trace := heartbeats.PlotScenario(sc, o.seed)
			for _, n := range trace.EventLogLines() {
				fmt.Fprintln(out, n)
			}
			if o.plotFile != "" {
				if err := writeSimulationPlot(o.plotFile, trace); err != nil {
					return commandError{err}
				}
			}
			result := heartbeats.Run(sc, o.seed)
			fmt.Fprintln(out)
			result.WriteMetrics(out)
			for _, m := range result.ViolatedLimits() {
				if m.KnownIssueReason == "" {
					return commandError{fmt.Errorf("%s has exceeded a limit", args[0])}
				}
			}
			return nil
		},
	}
	cmd.Flags().Uint64Var(&o.seed, "seed", 1, "`seed` for all random decisions. The same seed gives the same result")
	cmd.Flags().StringVar(&o.plotFile, "plot", "", "draw the first run as this SVG `file`")
	return cmd
}

// readScenario reads a file, or a built-in scenario if there is no such file.
func readScenario(name string) (*heartbeats.Scenario, error) {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		sc, lerr := heartbeats.BuiltinScenario(name)
		if lerr != nil {
			return nil, fmt.Errorf("there is no file %s, and %w", name, lerr)
		}
		return sc, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	sc, err := heartbeats.ParseScenario(plaintext.NewReader(f))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return sc, nil
}

func writeSimulationPlot(name string, p *heartbeats.Plot) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	if err := p.WriteSVG(f); err != nil {
		_ = f.Close()
		return fmt.Errorf("write %s: %w", name, err)
	}
	return f.Close()
}
