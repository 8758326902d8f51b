package heartbeats

import (
	"io"
	"math"
	"slices"
)

// Result has the results of all runs of a scenario.
type Result struct {
	Scenario *Scenario
	// Metrics maps the names in metricNames to the measured values.
	Metrics map[string]float64
	// InvariantViolations describe when an Invariant didn't hold.
	InvariantViolations []string
	// UndetectedFaults are the faults that Rollcall should have detected and didn't.
	UndetectedFaults []string
	// EventCount is the number of simulated events.
	EventCount uint64
}

// metricNames lists the metrics for which a scenario can set limits. Times are in seconds.
var metricNames = []string{
	"verdict.p50", "verdict.p99", "verdict.max", // how long it took to detect that a server has failed
	"node.p50", "node.p99", "node.max", // how long it took to detect that a node has failed
	"missed",                        // faults that weren't detected
	"false.verdicts", "false.nodes", // healthy servers and nodes that were detected as failed
	"false.failovers",       // Failovers of healthy servers
	"mistaken",              // total time for which healthy servers and nodes were reported as failed
	"failovers", "levelled", // Failovers that took a server out of service, and those that only balanced load
	"unfinished",                    // Failovers that hadn't ended at the end of the run
	"failover.max", "failover.lost", // how long the longest Failover took, and the clients that Failovers counted as lost
	"dead", "dead.online", // clients that died, and those of them that were still online at the end of the run
	"dead.offline",             // longest time from the death of a client until it was offline
	"orphans.offline",          // clients, dead or running, that the controller marked offline
	"offline", "false.offline", // running clients that were marked offline, and those of them that could reach a server
	"first.moved", "all.moved", // time from a fault until the first and the last client had left the failed server
	"left.behind",    // clients that were still on a failed server when its fault ended
	"moves", "twice", // how often clients changed servers, and clients that did so more than once
	"moves.max",  // how often one client changed servers at most
	"peak",       // highest load of a server after a fault, relative to the mean
	"unevenness", // highest load of a server at the end of the run, relative to the mean
	"lost",       // running clients that weren't online at the end of the run
	"frozen",     // number of controller decisions that were made while failover was stopped
	"violations", // how often an Invariant did not hold
}

// resultAccumulator adds up the results of runs.
type resultAccumulator struct {
	*Result
	detectionTimes map[string][]float64 // seconds until each fault was detected, keyed by "verdict" or "node"
}

// Run runs a scenario RunCount times.
func Run(sc *Scenario, seed uint64) *Result {
	s := &resultAccumulator{&Result{Scenario: sc, Metrics: map[string]float64{}}, map[string][]float64{}}
	for n := range sc.RunCount {
		seed := seed + uint64(n)*0x9e3779b97f4a7c15
		cl := newSimCluster(sc.Cluster, seed)
		cl.scheduleSteps(sc.Steps)
		cl.runUntil(sc.Duration)
		s.addRun(cl)
	}
	for _, figure := range []string{"verdict", "node"} {
		if took := s.detectionTimes[figure]; len(took) > 0 {
			s.Metrics[figure+".p50"], s.Metrics[figure+".p99"], s.Metrics[figure+".max"] = quantile(took, 0.5), quantile(took, 0.99), slices.Max(took)
		}
	}
	return s.Result
}

// RecordScenario runs a scenario once, and records the inputs and decisions of its first controller.
func RecordScenario(sc *Scenario, seed uint64, to io.Writer) error {
	cl := newRecordedSimCluster(sc.Cluster, seed, to)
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

// addRun adds the results of a run.
func (s *resultAccumulator) addRun(cl *simCluster) {
	o, t := cl.checker, &cl.checker.verdicts
	add := func(name string, n int) { s.Metrics[name] += float64(n) }
	most := func(name string, v float64) { s.Metrics[name] = max(s.Metrics[name], v) }
	for _, f := range o.faults {
		if !f.mustBeDetected {
			continue
		}
		if f.detectedAt < 0 {
			add("missed", 1)
			s.UndetectedFaults = append(s.UndetectedFaults, f.String())
		} else {
			figure := "verdict"
			if f.targetKind == kindNode {
				figure = "node"
			}
			s.detectionTimes[figure] = append(s.detectionTimes[figure], (f.detectedAt - f.beganAt).Seconds())
		}
		if f.affectedClients == 0 {
			continue
		}
		if f.firstClientMovedAt >= 0 {
			most("first.moved", (f.firstClientMovedAt - f.beganAt).Seconds())
		}
		if f.lastClientMovedAt >= 0 {
			most("all.moved", (f.lastClientMovedAt - f.beganAt).Seconds())
		} else {
			add("left.behind", f.affectedClients-f.movedClients)
		}
	}
	drains := 0
	for _, f := range cl.failovers {
		if f.drainsServer() {
			drains++
		}
		if status := f.object.Status; status.CompletedAt != nil && status.DecidedAt != nil {
			most("failover.max", status.CompletedAt.Sub(status.DecidedAt.Time).Seconds())
			add("failover.lost", int(status.Lost))
		}
	}
	for _, c := range cl.clients {
		most("moves.max", float64(c.moveCount))
		if c.state == clientDead {
			add("dead", 1)
			if !c.offline {
				add("dead.online", 1)
			}
		}
	}
	if o.longestDeathToOffline > 0 {
		most("dead.offline", o.longestDeathToOffline.Seconds())
	}
	lost, unfinished, uneven := cl.endOfRunStats()
	for name, n := range map[string]int{
		"false.verdicts": t.falsePositives - o.falseNodeFailures, "false.nodes": o.falseNodeFailures, "false.failovers": o.unnecessaryFailovers,
		"failovers": drains, "levelled": len(cl.failovers) - drains, "unfinished": unfinished,
		"offline": o.offlineClients + o.falseOfflineClients, "false.offline": o.falseOfflineClients, "orphans.offline": o.expiredOrphans, "lost": lost,
		"moves": o.clientMoves, "twice": o.clientsMovedTwice, "frozen": o.decisionsWhileFrozen, "violations": len(o.violations),
	} {
		add(name, n)
	}
	s.Metrics["mistaken"] += t.totalFalsePositiveTime(cl.now).Seconds()
	most("peak", o.peakLoadRatio)
	most("unevenness", uneven)
	s.InvariantViolations = append(s.InvariantViolations, o.violations...)
	s.EventCount += cl.handledEvents
}

// endOfRunStats returns the number of clients that aren't online, the number of Failovers in progress, and the
// highest load of a server relative to the mean.
func (cl *simCluster) endOfRunStats() (lost, unfinished int, uneven float64) {
	loads := make([]int, len(cl.servers))
	for _, c := range cl.clients {
		switch {
		case c.isAgent, c.state == clientDead:
		case c.state != clientOnline || c.offline:
			lost++
		default:
			loads[c.serverIndex]++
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

// quantile returns the smallest value that the given share of all values doesn't exceed.
func quantile(values []float64, share float64) float64 {
	values = slices.Sorted(slices.Values(values))
	return values[min(len(values)-1, int(math.Ceil(share*float64(len(values))))-1)]
}
