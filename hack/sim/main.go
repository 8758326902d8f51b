// Command sim runs the simulators, and prints their tables.
//
//	sim [-only NAMES]    the scenarios with heartbeat servers (test/sim/heartbeats)
//	sim -scenario FILE   one such scenario, with its events. FILE can also be the name of a built-in one
//	sim -worlds N        random worlds with an ordinary Service, each beside a twin (test/sim/services)
//	sim -seed N -v       one of these worlds, with its timeline
//	sim -scene NAME -v   a scene from the real cluster. The scene "all" is a table of all
//	sim -rebalance       long-lived connections after a scale-up or a rollout
//
// The Services of the worlds have the label, and Rollcall has the recommended values. -plain gives them a plain Presence
// instead, and -on-slow-answers and -handover add to that. -worlds N -slow-pods compares these settings in one table.
// The scenes always have a plain Presence. -family chooses other worlds.
//
// Run it inside the repository. With -write, it also replaces the table's file in test/results.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/test/results"
)

type options struct {
	seed                                uint64
	only, scene, family                 string
	scenario, plotFile                  string
	worlds                              int
	plain, onSlowAnswers, handover      bool
	list, http                          bool
	slowPods, rebalance, verbose, write bool
}

func main() {
	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "`seed` for all random decisions")
	flag.StringVar(&o.only, "only", "", "run only these `scenarios` with heartbeat servers, separated by commas")
	flag.StringVar(&o.scenario, "scenario", "", "run the scenario with heartbeat servers in this `file`, or the built-in one with this name, and print its events")
	flag.StringVar(&o.plotFile, "plot", "", "with -scenario, draw the first run as this SVG `file`")
	flag.IntVar(&o.worlds, "worlds", 0, "compare this `number` of random worlds with their twins, from -seed on")
	flag.StringVar(&o.family, "family", defaultFamily, "draw the random worlds from the family with this `name`: "+familyNames())
	flag.BoolVar(&o.plain, "plain", false, "give the worlds a plain Presence in place of the label")
	flag.BoolVar(&o.onSlowAnswers, "on-slow-answers", false, "give the worlds and scenes a plain Presence with failover.onSlowAnswers")
	flag.BoolVar(&o.handover, "handover", false, "give the worlds and scenes a plain Presence with failover.handover: HTTP")
	flag.BoolVar(&o.slowPods, "slow-pods", false, "with -worlds, measure failover.onSlowAnswers in three families, with and without handover")
	flag.BoolVar(&o.list, "list", false, "with -worlds, list each world with its result")
	flag.BoolVar(&o.http, "http", false, "with -family sessions and -v, replace the sessions with equal HTTP clients")
	flag.StringVar(&o.scene, "scene", "", "compare the scene with this `name` with its twin, or all")
	flag.BoolVar(&o.rebalance, "rebalance", false, "measure how Rollcall evens long-lived connections")
	flag.BoolVar(&o.verbose, "v", false, "print the timeline of the world of -seed, or of -scene. With -worlds, list those that miss a target")
	flag.BoolVar(&o.write, "write", false, "write the table to test/results")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "sim: "+err.Error())
		os.Exit(1)
	}
}

func run(o options) error {
	modes := map[bool]int{}
	for _, isChosen := range []bool{o.only != "", o.scenario != "", o.worlds != 0, o.rebalance, o.verbose && o.worlds == 0 || o.scene != ""} {
		modes[isChosen]++
	}
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q: see -help", flag.Arg(0))
	case modes[true] > 1:
		return errors.New("choose one of -only, -scenario, -worlds, -rebalance, and -v or -scene")
	case o.plotFile != "" && o.scenario == "":
		return errors.New("-plot needs -scenario")
	case families[o.family] == nil:
		return fmt.Errorf("there is no family %q. Choose one of: %s", o.family, familyNames())
	case o.http && (o.family != sessionFamily || o.worlds != 0 || !o.verbose):
		return errors.New("-http needs -family sessions and -v, without -worlds")
	case o.write && (o.family != defaultFamily || o.hasPlainPresence() || o.only != "" || o.scenario != "" || o.verbose && o.worlds == 0 || o.scene != ""):
		return errors.New("-write needs a whole table: leave out -only, -scenario, -family, -plain, -on-slow-answers, -handover, -scene and -v")
	case o.scenario != "":
		return showScenario(o)
	case o.slowPods:
		return runSlowPods(o)
	case o.rebalance:
		return runRebalance(o)
	case o.worlds != 0 && o.family == sessionFamily:
		return runSessions(o)
	case o.worlds != 0:
		return runWorlds(o)
	case o.scene == "all":
		table, err := sceneTable(o)
		fmt.Print(table)
		return err
	case o.verbose && o.worlds == 0 || o.scene != "":
		return showWorld(o)
	}
	return runHeartbeats(o)
}

// publish prints a result, and writes it to test/results if the user has asked for that.
func (o options) publish(name, text string) error {
	fmt.Println(text)
	if !o.write {
		return nil
	}
	return results.Write(name, "make measure NAME="+name, text)
}

// inParallel calls do for each number from 0 to n-1, in that order, on all processors.
func inParallel(n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				do(i)
			}
		})
	}
	wg.Wait()
}
