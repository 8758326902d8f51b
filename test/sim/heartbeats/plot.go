package heartbeats

import (
	"fmt"
	"time"
)

// Plot holds the samples and events of one run, for drawing.
type Plot struct {
	cluster  *simCluster
	title    string
	duration time.Duration
	// sampleInterval is the time between two samples. For each of the sampleTimes, clientCounts has the
	// number of clients on each server.
	sampleInterval time.Duration
	sampleTimes    []time.Duration
	clientCounts   [][]int

	notes                []plotNote
	detectedFailureSpans []timeSpan // periods in which at least one server or node was reported as failed
	lastBlockedReason    string     // why the controller last couldn't start a failover
}

// plotNote describes an event of a run. text appears in the event log, and the shorter label in the SVG
// image. A note with an empty label isn't drawn.
type plotNote struct {
	at          time.Duration
	text, label string
}

type timeSpan struct{ begin, end time.Duration }

// PlotScenario runs a scenario once, and returns the samples and events for plotting it.
func PlotScenario(sc *Scenario, seed uint64) *Plot {
	cl := newSimCluster(sc.Cluster, seed)
	cl.checker.plot = &Plot{cluster: cl, title: sc.Title, duration: sc.Duration, sampleInterval: max(sc.Duration/600, 50*time.Millisecond)}
	cl.checker.plot.takeSample()
	cl.scheduleSteps(sc.Steps)
	cl.runUntil(sc.Duration)
	return cl.checker.plot
}

func (p *Plot) takeSample() {
	loads := make([]int, len(p.cluster.servers))
	for _, c := range p.cluster.clients {
		if !c.isAgent && c.state == clientOnline {
			loads[c.serverIndex]++
		}
	}
	p.sampleTimes, p.clientCounts = append(p.sampleTimes, p.cluster.now), append(p.clientCounts, loads)
	p.cluster.scheduleAfter(p.sampleInterval, p.takeSample)
}

// addNote adds an event to the plot. It does nothing if p is nil.
func (p *Plot) addNote(label, format string, args ...any) {
	if p != nil {
		p.notes = append(p.notes, plotNote{p.cluster.now, fmt.Sprintf(format, args...), label})
	}
}

// updateFailureSpans notes whether any server or node is detected as failed now.
func (p *Plot) updateFailureSpans(failed bool) {
	if p == nil {
		return
	}
	last := len(p.detectedFailureSpans) - 1
	open := last >= 0 && p.detectedFailureSpans[last].end < 0
	switch {
	case failed && !open:
		p.detectedFailureSpans = append(p.detectedFailureSpans, timeSpan{p.cluster.now, -1})
	case !failed && open:
		p.detectedFailureSpans[last].end = p.cluster.now
	}
}

// noteFailoverBlocked adds a note with the reason why the controller can't act, unless the reason is empty or
// unchanged.
func (p *Plot) noteFailoverBlocked(stopped bool, reason string) {
	if p == nil || reason == "" || reason == p.lastBlockedReason {
		return
	}
	p.lastBlockedReason = reason
	label := ""
	if stopped {
		label = "failover stopped"
	}
	p.addNote(label, "Nothing done: %s", reason)
}

// EventLogLines returns the events, one per line.
func (p *Plot) EventLogLines() []string {
	var l []string
	for _, n := range p.notes {
		l = append(l, fmt.Sprintf("%8.3fs %s", n.at.Seconds(), n.text))
	}
	return l
}
