package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/results"
	"github.com/rollcall-dev/rollcall/test/sim/services"
)

const (
	// worstCount is how many of the worst worlds are listed.
	worstCount = 10
	// sceneSeeds is how often each scene runs.
	sceneSeeds = 100
	// A real hang should end for its clients within hangLimit, or readHangLimit if the server has read their requests.
	hangLimit, readHangLimit = 45 * time.Second, 75 * time.Second
)

// comparison is a world with its result.
type comparison struct {
	services.World
	services.Result
}

func (c comparison) String() string {
	return fmt.Sprintf("seed %d: %s, %d harmed, %d Failovers, waited %.0f s (twin %.0f s), %d errors (twin %d), %d restarts (twin %d), "+
		"%d early resets, %d begun lost, %d served closed, hang of %.0f s: %s",
		c.Seed, c.Verdict(), c.Harmed, c.Failovers, c.With.Waited.Seconds(), c.Twin.Waited.Seconds(), c.With.Errors(), c.Twin.Errors(),
		c.With.Restarts, c.Twin.Restarts, c.EarlyResets, c.LostBegun, c.ClosedServed, min(c.With.HangEndedAfter, c.Duration).Seconds(), c.World)
}

func (c comparison) missesTarget() bool {
	return c.Verdict() == services.Worse || c.EarlyResets+c.LostBegun+c.ClosedServed > 0 || c.With.HangEndedAfter > readHangLimit
}

const defaultFamily, sessionFamily = "mixed", "sessions"

// families has the functions that draw a world from a seed.
var families = map[string]func(seed uint64) services.World{
	defaultFamily: services.RandomWorld,
	"recurring":   services.RecurringWorld,
	"impatient":   services.ImpatientWorld,
	"slow":        services.SlowWorld,
	"no-fault":    services.FaultlessWorld,
	"retry":       services.RetryWorld,
	"hot":         services.HotWorld,
	sessionFamily: services.SessionWorld,
}

func familyNames() string { return strings.Join(slices.Sorted(maps.Keys(families)), ", ") }

// world returns the random world of a seed.
func (o options) world(seed uint64) services.World {
	w := families[o.family](seed)
	if o.http {
		w = w.WithHTTPClients()
	}
	if o.hasPlainPresence() {
		return o.withSettings(w.WithPlainPresence())
	}
	return w
}

func (o options) hasPlainPresence() bool { return o.plain || o.onSlowAnswers || o.handover }

// withSettings adds the settings of the flags to a world's Presence.
func (o options) withSettings(w services.World) services.World {
	w.OnSlowAnswers, w.HandsOver = o.onSlowAnswers, o.handover
	return w
}

// showWorld prints one random world or one scene, with its timeline.
func showWorld(o options) error {
	w := o.world(o.seed)
	if o.scene != "" {
		var names []string
		scenes := services.Scenes(o.seed)
		for _, s := range scenes {
			names = append(names, s.Name)
		}
		i := slices.Index(names, o.scene)
		if i < 0 {
			return fmt.Errorf("there is no scene %q. Choose one of: %s", o.scene, strings.Join(names, ", "))
		}
		w = o.withSettings(scenes[i].World)
	}
	var timeline io.Writer
	fmt.Println(w)
	if o.verbose {
		timeline = os.Stdout
		fmt.Printf("%+v\n%+v\nreadiness %+v, liveness %+v; kube-proxy follows after %v; agents wait %v\n\n",
			w.Application, w.Clients, w.Readiness, w.Liveness, w.ProxyDelay, w.AgentDelay)
	}
	r, err := services.Compare(context.Background(), w, timeline)
	fmt.Printf("\n%s\n", r)
	return err
}

// compareAll runs n worlds on all processors.
func compareAll(n int, world func(i int) services.World) ([]comparison, error) {
	debug.SetGCPercent(400) // a world keeps little, and makes much garbage
	all, errs := make([]comparison, n), make([]error, n)
	inParallel(n, func(i int) {
		all[i].World = world(i)
		if all[i].Result, errs[i] = services.Compare(context.Background(), all[i].World, nil); errs[i] != nil {
			errs[i] = fmt.Errorf("seed %d: %w", all[i].Seed, errs[i])
		}
	})
	return all, cmp.Or(errs...)
}

// compareWorlds runs the random worlds that the flags ask for.
func (o options) compareWorlds() ([]comparison, error) {
	if o.worlds <= 0 {
		return nil, errors.New("-worlds must be above 0")
	}
	return compareAll(o.worlds, func(i int) services.World { return o.world(o.seed + uint64(i)) })
}

// runWorlds compares random worlds with their twins. The result for test/results also has the scenes.
func runWorlds(o options) error {
	began := time.Now()
	all, err := o.compareWorlds()
	if err != nil {
		return err
	}
	for _, c := range all {
		if o.list || o.verbose && c.missesTarget() {
			fmt.Println(c)
		}
	}
	settings := "the label and the recommended values"
	if o.hasPlainPresence() {
		settings = "a plain Presence"
	}
	text := fmt.Sprintf("%d random worlds, from seed %d on, took %v. Each ran with %s, and as a twin without Rollcall. "+
		"Both have the same readiness and liveness probes. "+
		"A world is worse if a single request or stream fails that finishes in the twin, or if its clients wait clearly longer.\n\n%s\n%s\n"+
		"The worst worlds. `go run ./hack/sim -seed N -v` prints the timeline of one.\n\n%s",
		o.worlds, o.seed, time.Since(began).Round(time.Second), settings, verdictTable(all), factTable(all), worstTable(all))
	if o.write {
		scenes, err := sceneTable(o)
		if err != nil {
			return err
		}
		text += fmt.Sprintf("\nThe scenes from the real cluster, each with its plain Presence and %d seeds. A cell has the median, and the range if the seeds differ. "+
			"`go run ./hack/sim -scene NAME -v` prints the timeline of one.\n\n%s", sceneSeeds, scenes)
	}
	return o.publish("sim-services", text)
}

// groupsOf returns the rows of the verdict table that count a world. The first word only sorts the rows.
func groupsOf(w services.World) (groups []string) {
	hasFault, load := w.Fault.Kind != services.NoFault, w.Load()
	for name, counts := range map[string]bool{
		"a all":                       true,
		"b any fault, " + lengthOf(w): hasFault,
		"b no fault":                  !hasFault,
		"c fault: " + string(w.Fault.Kind) + ", " + lengthOf(w): hasFault,
		"d a fault of all pods on one node":                     w.Fault.HitsNode,
		"e a limited tenant, and a fault":                       w.HasLimitedTenant() && hasFault,
		"e a limited tenant, and no fault":                      w.HasLimitedTenant() && !hasFault,
		"f one to three connections for each pod":               w.HasFewConnections(),
		"g pods: 1":      w.Pods == 1,
		"g pods: 2":      w.Pods == 2,
		"g pods: 3 to 6": w.Pods > 2,
		"h server: " + string(w.Application.Kind): true,
		"i load: under 30 %":                      load < 0.3,
		"j load: 30 to 70 %":                      load >= 0.3 && load < 0.7,
		"k load: 70 to 110 %":                     load >= 0.7,
		"l probe: http":                           w.IsProbed(),
		"l probe: kernel":                         !w.IsProbed(),
		"m with a liveness probe":                 w.Liveness.Period > 0,
		"m without a liveness probe":              w.Liveness.Period == 0,
	} {
		if counts {
			groups = append(groups, name)
		}
	}
	return groups
}

// lengthOf says whether a world's fault lasts, or passes before or after the deadline.
func lengthOf(w services.World) string {
	switch {
	case w.Fault.Length == services.Forever:
		return "for ever"
	case w.Fault.Length < w.Deadline():
		return "under 30 s"
	}
	return "30 to 60 s"
}

func verdictTable(all []comparison) string {
	var names []string
	groups := map[string][]comparison{}
	for _, c := range all {
		for _, name := range groupsOf(c.World) {
			if groups[name] = append(groups[name], c); len(groups[name]) == 1 {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	rows := [][]string{{"worlds", "count", "better", "equal", "worse", "with a Failover"}}
	for _, name := range names {
		_, label, _ := strings.Cut(name, " ")
		rows = append(rows, append([]string{label, fmt.Sprint(len(groups[name]))}, verdictCells(groups[name])...))
	}
	return results.Table(rows)
}

// verdictCells returns the shares of worlds that are better, equal and worse, and of those with a Failover.
func verdictCells(all []comparison) (cells []string) {
	for _, v := range []services.Verdict{services.Better, services.Equal, services.Worse} {
		cells = append(cells, share(all, func(c comparison) bool { return c.Verdict() == v }))
	}
	return append(cells, share(all, func(c comparison) bool { return c.Failovers > 0 }))
}

func filter(all []comparison, keep func(comparison) bool) []comparison {
	return slices.DeleteFunc(slices.Clone(all), func(c comparison) bool { return !keep(c) })
}

func share(all []comparison, is func(comparison) bool) string {
	if len(all) == 0 {
		return "no such world"
	}
	return fmt.Sprintf("%.1f %%", 100*float64(len(filter(all, is)))/float64(len(all)))
}

func factTable(all []comparison) string {
	total := func(of func(comparison) int) string {
		sum := 0
		for _, c := range all {
			sum += of(c)
		}
		return fmt.Sprintf("%d in %d worlds", sum, len(filter(all, func(c comparison) bool { return of(c) > 0 })))
	}
	hangs := filter(all, func(c comparison) bool { return c.With.HangEndedAfter > 0 })
	twinHangs := filter(all, func(c comparison) bool { return c.Twin.HangEndedAfter > 0 })
	return results.Table([][]string{
		{"fact", "with Rollcall", "twin"},
		{"requests and streams that fail, but finish in the twin", total(func(c comparison) int { return c.Harmed }), "0"},
		{"resets in a stall that was shorter than the deadline", total(func(c comparison) int { return c.EarlyResets }), "0"},
		{"requests that the server had read, reset in a stall under 60 s", total(func(c comparison) int { return c.LostBegun }), "0"},
		{"served connections that were closed", total(func(c comparison) int { return c.ClosedServed }), "0"},
		{"Failovers", total(func(c comparison) int { return c.Failovers }), "0"},
		{"restarts after a failed liveness probe", total(func(c comparison) int { return c.With.Restarts }), total(func(c comparison) int { return c.Twin.Restarts })},
		{"failed requests", total(func(c comparison) int { return c.With.Failed }), total(func(c comparison) int { return c.Twin.Failed })},
		{"broken streams", total(func(c comparison) int { return c.With.BrokenStreams }), total(func(c comparison) int { return c.Twin.BrokenStreams })},
		{"clients that still wait at the end", total(func(c comparison) int { return c.With.StillWaiting }), total(func(c comparison) int { return c.Twin.StillWaiting })},
		{"seconds waited", total(func(c comparison) int { return int(c.With.Waited.Seconds()) }), total(func(c comparison) int { return int(c.Twin.Waited.Seconds()) })},
		{"worse worlds without a Failover, from probes or `followEndpoints`", fmt.Sprint(len(filter(all, func(c comparison) bool { return c.Failovers == 0 && c.Verdict() == services.Worse }))), "0"},
		{"real hangs that held clients up", fmt.Sprint(len(hangs)), fmt.Sprint(len(twinHangs))},
		{
			fmt.Sprintf("of these, ended for nine of ten clients within %.0f s", hangLimit.Seconds()),
			share(hangs, func(c comparison) bool { return c.With.HangEndedAfter <= hangLimit }),
			share(twinHangs, func(c comparison) bool { return c.Twin.HangEndedAfter <= hangLimit }),
		},
		{
			fmt.Sprintf("the same within %.0f s", readHangLimit.Seconds()),
			share(hangs, func(c comparison) bool { return c.With.HangEndedAfter <= readHangLimit }),
			share(twinHangs, func(c comparison) bool { return c.Twin.HangEndedAfter <= readHangLimit }),
		},
	})
}

// worstTable lists the worlds with most harm, and then those with most added waiting.
func worstTable(all []comparison) string {
	worse := filter(all, func(c comparison) bool { return c.Verdict() == services.Worse })
	slices.SortStableFunc(worse, func(a, b comparison) int {
		return cmp.Or(cmp.Compare(b.Harmed, a.Harmed), cmp.Compare(b.With.Waited-b.Twin.Waited, a.With.Waited-a.Twin.Waited))
	})
	rows := [][]string{{"seed", "world", "harmed", "Failovers", "errors", "in the twin", "seconds waited", "in the twin"}}
	for _, c := range worse[:min(worstCount, len(worse))] {
		rows = append(rows, []string{
			fmt.Sprint(c.Seed), c.World.String(), fmt.Sprint(c.Harmed), fmt.Sprint(c.Failovers), fmt.Sprint(c.With.Errors()), fmt.Sprint(c.Twin.Errors()),
			fmt.Sprintf("%.0f", c.With.Waited.Seconds()), fmt.Sprintf("%.0f", c.Twin.Waited.Seconds()),
		})
	}
	return results.Table(rows)
}

func sceneTable(o options) (string, error) {
	rows := [][]string{{"scene", "worse", "Failovers", "errors", "in the twin", "begun requests lost", "still waiting", "longest wait (s)", "in the twin"}}
	for n, scene := range services.Scenes(0) {
		all, err := compareAll(sceneSeeds, func(i int) services.World { return o.withSettings(services.Scenes(uint64(i) + 1)[n].World) })
		if err != nil {
			return "", err
		}
		spread := func(of func(comparison) float64) string {
			slices.SortFunc(all, func(a, b comparison) int { return cmp.Compare(of(a), of(b)) })
			low, median, high := fmt.Sprintf("%.3g", of(all[0])), fmt.Sprintf("%.3g", of(all[len(all)/2])), fmt.Sprintf("%.3g", of(all[len(all)-1]))
			if low == high {
				return median
			}
			return fmt.Sprintf("%s (%s to %s)", median, low, high)
		}
		rows = append(rows, []string{
			"`" + scene.Name + "`: " + scene.Story, share(all, func(c comparison) bool { return c.Verdict() == services.Worse }),
			spread(func(c comparison) float64 { return float64(c.Failovers) }),
			spread(func(c comparison) float64 { return float64(c.With.Errors()) }), spread(func(c comparison) float64 { return float64(c.Twin.Errors()) }),
			spread(func(c comparison) float64 { return float64(c.LostBegun) }), spread(func(c comparison) float64 { return float64(c.With.StillWaiting) }),
			spread(func(c comparison) float64 { return c.With.LongestWait.Seconds() }), spread(func(c comparison) float64 { return c.Twin.LongestWait.Seconds() }),
		})
	}
	return results.Table(rows), nil
}
