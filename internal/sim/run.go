package sim

import (
	"io"
	"math"
	"slices"
)

// Result has the results of all runs of a scenario.
type Result struct {
	Scenario *Scenario
	// Figures has the values that were measured, by the names in figureNames.
	Figures map[string]float64
	// Violations describe when a Property didn't hold.
	Violations []string
	// UndetectedFaults are the faults that Rollcall should have detected and didn't.
	UndetectedFaults []string
	// Baselines are the results of other detectors, by name.
	Baselines map[string]BaselineResult
	// EventCount is the number of simulated events.
	EventCount uint64
}

// BaselineResult is the result of another detector.
type BaselineResult struct {
	// Faults is the number of faults that the detector should have detected, and Detected the number that it
	// has.
	Faults, Detected int
	// P50 and P99 are quantiles of the time until the detector found a fault, in seconds.
	P50, P99 float64
	// FalsePositives is how often the detector reported something healthy as failed. FalsePositiveSeconds is
	// how long these reports lasted in all.
	FalsePositives       int
	FalsePositiveSeconds float64
	// Restarts is the number of processes that the detector restarted.
	Restarts int
}

// figureNames are the measured values (figures) for which a scenario can have limits. Times are in seconds.
var figureNames = []string{
	"verdict.p50", "verdict.p99", "verdict.max", // how long it took to detect that a server has failed
	"node.p50", "node.p99", "node.max", // how long it took to detect that a node has failed
	"missed",                        // faults that weren't detected
	"false.verdicts", "false.nodes", // healthy servers and nodes that were detected as failed
	"false.failovers",       // Failovers of healthy servers
	"mistaken",              // how long healthy servers and nodes were detected as failed, in all
	"failovers", "levelled", // Failovers that took a server out of service, and those that only balanced load
	"unfinished",               // Failovers that hadn't ended at the end of the run
	"offline", "false.offline", // clients that were marked offline, and those of them that could reach a server
	"first.moved", "all.moved", // from a fault until the first and the last client had left the server
	"left.behind",    // clients that were still on a failed server when its fault ended
	"moves", "twice", // how often clients changed servers, and clients that did so more than once
	"peak",       // highest load of a server after a fault, relative to the mean
	"unevenness", // highest load of a server at the end of the run, relative to the mean
	"lost",       // clients that weren't online at the end of the run
	"frozen",     // decisions while failover was stopped
	"violations", // how often a Property did not hold
}

// resultAccumulator adds up the results of runs.
type resultAccumulator struct {
	*Result
	detectionTimes map[string][]float64 // by the name of a figure or of a baseline detector
}

// Run runs a scenario RunCount times. If withBaselines is true, it also runs it for other detectors.
func Run(sc *Scenario, seed uint64, withBaselines bool) *Result {
	s := &resultAccumulator{&Result{Scenario: sc, Figures: map[string]float64{}, Baselines: map[string]BaselineResult{}}, map[string][]float64{}}
	for n := range sc.RunCount {
		seed := seed + uint64(n)*0x9e3779b97f4a7c15
		cl := newSimCluster(sc.Cluster, seed, true)
		cl.scheduleSteps(sc.Steps)
		cl.runUntil(sc.Duration)
		s.addRollcallRun(cl)
		if !withBaselines || sc.SkipBaselines {
			continue
		}
		for _, group := range baselineGroups {
			cl := newSimCluster(sc.Cluster, seed, false)
			for _, d := range group(cl) {
				cl.checker.statsByDetector[d.name()] = newDetectorStats()
				d.start()
			}
			cl.scheduleSteps(sc.Steps)
			cl.runUntil(sc.Duration)
			s.addBaselineRun(cl)
		}
	}
	for _, figure := range []string{"verdict", "node"} {
		if took := s.detectionTimes[figure]; len(took) > 0 {
			s.Figures[figure+".p50"], s.Figures[figure+".p99"], s.Figures[figure+".max"] = quantile(took, 0.5), quantile(took, 0.99), slices.Max(took)
		}
	}
	for name, r := range s.Baselines {
		if took := s.detectionTimes[name]; len(took) > 0 {
			r.Detected, r.P50, r.P99 = len(took), quantile(took, 0.5), quantile(took, 0.99)
			s.Baselines[name] = r
		}
	}
	return s.Result
}

// Record runs a scenario once, and records the inputs and decisions of its first controller.
func Record(sc *Scenario, seed uint64, to io.Writer) error {
	cl := newRecordedSimCluster(sc.Cluster, seed, true, to)
	cl.scheduleSteps(sc.Steps)
	cl.runUntil(sc.Duration)
	return cl.recordingErr
}

// noteRecordingError notes the first error of the recording.
func (cl *simCluster) noteRecordingError(err error) {
	if cl.recordingErr == nil {
		cl.recordingErr = err
	}
}

// addRollcallRun adds the results of a run with Rollcall.
func (s *resultAccumulator) addRollcallRun(cl *simCluster) {
	o, t := cl.checker, cl.checker.statsByDetector[rollcallDetector]
	add := func(name string, n int) { s.Figures[name] += float64(n) }
	most := func(name string, v float64) { s.Figures[name] = max(s.Figures[name], v) }
	for _, f := range o.faults {
		if !f.mustBeDetected {
			continue
		}
		if at, found := f.detectedAt[rollcallDetector]; !found {
			add("missed", 1)
			s.UndetectedFaults = append(s.UndetectedFaults, f.String())
		} else {
			figure := "verdict"
			if f.kind == kindNode {
				figure = "node"
			}
			s.detectionTimes[figure] = append(s.detectionTimes[figure], (at - f.beganAt).Seconds())
		}
		if f.affectedClients == 0 {
			continue
		}
		if f.firstDepartureAt >= 0 {
			most("first.moved", (f.firstDepartureAt - f.beganAt).Seconds())
		}
		if f.lastDepartureAt >= 0 {
			most("all.moved", (f.lastDepartureAt - f.beganAt).Seconds())
		} else {
			add("left.behind", f.affectedClients-f.departedClients)
		}
	}
	drains := 0
	for _, f := range cl.failovers {
		if f.drainsServer() {
			drains++
		}
	}
	lost, unfinished, uneven := cl.finalCounts()
	for name, n := range map[string]int{
		"false.verdicts": t.falsePositives - o.falseNodeVerdicts, "false.nodes": o.falseNodeVerdicts, "false.failovers": o.falseFailovers,
		"failovers": drains, "levelled": len(cl.failovers) - drains, "unfinished": unfinished,
		"offline": o.offlineClients + o.falseOfflineClients, "false.offline": o.falseOfflineClients, "lost": lost,
		"moves": o.clientMoves, "twice": o.clientsMovedTwice, "frozen": o.frozenDecisions, "violations": len(o.violations),
	} {
		add(name, n)
	}
	s.Figures["mistaken"] += t.totalFalsePositiveTime(cl.now).Seconds()
	most("peak", o.peakLoadRatio)
	most("unevenness", uneven)
	s.Violations = append(s.Violations, o.violations...)
	s.EventCount += cl.handledEvents
}

// finalCounts returns the number of clients that aren't online, the number of Failovers in progress, and the
// highest load of a server relative to the mean.
func (cl *simCluster) finalCounts() (lost, unfinished int, uneven float64) {
	loads := make([]int, len(cl.servers))
	for _, c := range cl.clients {
		switch {
		case c.isAgent:
		case c.state != clientOnline || c.offline:
			lost++
		default:
			loads[c.server]++
		}
	}
	for _, f := range cl.failovers {
		if !f.isFinished() {
			unfinished++
		}
	}
	if cl.cfg.Clients > 0 {
		uneven = float64(slices.Max(loads)) * float64(len(loads)) / float64(cl.cfg.Clients)
	}
	return lost, unfinished, uneven
}

// addBaselineRun adds the results of a run with other detectors.
func (s *resultAccumulator) addBaselineRun(cl *simCluster) {
	for name, t := range cl.checker.statsByDetector {
		if name == rollcallDetector {
			continue
		}
		r := s.Baselines[name]
		for _, f := range cl.checker.faults {
			if !f.mustBeDetected || !shouldDetect(name, f) {
				continue
			}
			r.Faults++
			if at, found := f.detectedAt[name]; found {
				s.detectionTimes[name] = append(s.detectionTimes[name], (at - f.beganAt).Seconds())
			}
		}
		r.FalsePositives += t.falsePositives
		r.FalsePositiveSeconds += t.totalFalsePositiveTime(cl.now).Seconds()
		r.Restarts += t.restarts
		s.Baselines[name] = r
	}
	s.EventCount += cl.handledEvents
}

// quantile returns the smallest value that the given share of all values doesn't exceed.
func quantile(values []float64, share float64) float64 {
	values = slices.Sorted(slices.Values(values))
	return values[min(len(values)-1, int(math.Ceil(share*float64(len(values))))-1)]
}
