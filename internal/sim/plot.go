package sim

import (
	"fmt"
	"time"
)

// Plot holds the samples and events of one run, for drawing.
type Plot struct {
	cluster  *simCluster
	title    string
	duration time.Duration
	// clientCounts has the number of clients of each server at each of the sampleTimes.
	sampleInterval time.Duration
	sampleTimes    []time.Duration
	clientCounts   [][]int

	notes             []plotNote
	failureSpans      []timeSpan // when any server or node was detected as failed
	lastBlockedReason string     // why the controller last couldn't start a failover
}

// plotNote is an event of a run. label is short enough for the picture. Without a label, the event is only in
// the text.
type plotNote struct {
	at          time.Duration
	text, label string
}

type timeSpan struct{ begin, end time.Duration }

// TraceScenario runs a scenario once.
func TraceScenario(sc *Scenario, seed uint64) *Plot {
	cl := newSimCluster(sc.Cluster, seed, true)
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
			loads[c.server]++
		}
	}
	p.sampleTimes, p.clientCounts = append(p.sampleTimes, p.cluster.now), append(p.clientCounts, loads)
	p.cluster.scheduleAfter(p.sampleInterval, p.takeSample)
}

// addNote adds an event. Like trackDetection and noteBlocked, it does nothing if p is nil.
func (p *Plot) addNote(label, format string, args ...any) {
	if p != nil {
		p.notes = append(p.notes, plotNote{p.cluster.now, fmt.Sprintf(format, args...), label})
	}
}

// trackDetection notes whether any server or node is detected as failed now.
func (p *Plot) trackDetection(failed bool) {
	if p == nil {
		return
	}
	last := len(p.failureSpans) - 1
	open := last >= 0 && p.failureSpans[last].end < 0
	switch {
	case failed && !open:
		p.failureSpans = append(p.failureSpans, timeSpan{p.cluster.now, -1})
	case !failed && open:
		p.failureSpans[last].end = p.cluster.now
	}
}

// noteBlocked adds a note with the reason why the controller can't act, unless the reason is empty or
// unchanged.
func (p *Plot) noteBlocked(stopped bool, reason string) {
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

// Notes returns the events, one per line.
func (p *Plot) Notes() []string {
	var l []string
	for _, n := range p.notes {
		l = append(l, fmt.Sprintf("%8.3fs %s", n.at.Seconds(), n.text))
	}
	return l
}
