package prober

import (
	"hash/fnv"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// rareLatencyRounds is the number of answers over which an observer with a RareSchedule computes the median answer
	// time.
	rareLatencyRounds = 3
	// rareBatchInterval is the time between two batches of rare requests. Waking up for each request would cost
	// an agent more CPU time than the request itself.
	rareBatchInterval = time.Second
)

// RareSchedule makes a Prober probe a healthy pod rarely. The Prober switches to the shorter Config.Interval only
// while the pod may have failed: see probe.Pace.
type RareSchedule struct {
	// Interval is the time between two requests of all observers together. Zero: the Prober always uses
	// Config.Interval.
	Interval time.Duration
	// ObserverIndex returns this observer's zero-based index among the observers of the pod, and their
	// number.
	ObserverIndex func() (index, total int)
	// BatchOffset is when this process sends its requests within each rareBatchInterval. It differs between
	// agents, so that the pods of a cluster don't all get a probe at the same moment.
	BatchOffset time.Duration
}

func (p *Prober) probesRarely() bool { return p.cfg.Rare.Interval > 0 }

// SetSuspected tells a Prober with a RareSchedule that the controller has changed the state of the pod.
// isSuspected is true for Suspect or worse. It doesn't block.
func (p *Prober) SetSuspected(isSuspected bool) {
	p.isSuspected.Store(isSuspected)
	timing.Wake(p.statusChanged)
}

// handleStatusChange runs in the loop after SetSuspected.
func (p *Prober) handleStatusChange(now time.Time) {
	isSuspected := p.isSuspected.Load()
	p.pace.RecordStatus(isSuspected, now)
	p.isRequestWanted = isSuspected
}

// latencyWindow returns the period that the reported answer time covers.
func (p *Prober) latencyWindow(now time.Time) time.Duration {
	window := max(p.cfg.Limits.OverloadWindow, 2*p.cfg.Interval, time.Second)
	if p.cfg.Protocol != nil {
		window += p.evidence.Backoff(p.judgement.Result)
	}
	if !p.probesRarely() {
		return window
	}
	_, total := p.cfg.Rare.ObserverIndex()
	round := p.cfg.Rare.Interval * time.Duration(max(1, total))
	return max(window, min(rareLatencyRounds*round-p.cfg.Rare.Interval/2, p.pace.TimeSinceFailure(now)))
}

// nextTurnAt returns this observer's first turn after a time. Different pods have their turns at different
// times.
func (p *Prober) nextTurnAt(after time.Time) time.Time {
	h := fnv.New64a()
	_, _ = h.Write([]byte(p.cfg.Pod)) // Write of a hash never fails
	index, total := p.cfg.Rare.ObserverIndex()
	offset := time.Duration(h.Sum64() % uint64(p.cfg.Rare.Interval)).Truncate(rareBatchInterval)
	return probe.NextTurnAt(after, p.cfg.Rare.Interval, offset+p.cfg.Rare.BatchOffset, index, total)
}

// adjustPace reschedules the next request if the prober has switched between rare and quick probing, or if the
// controller has just marked the pod as Suspect or worse.
func (d *serviceProbeDriver) adjustPace(now time.Time) {
	if !d.probesRarely() {
		return
	}
	switch isHurried := d.pace.IsHurried(now); {
	case isHurried && !d.isHurried, d.isRequestWanted:
		d.nextNewConnAt, d.newConnJitter = timing.Latest(now, d.lastDialAt.Add(d.dialInterval())), 0
		d.isHurried, d.isRequestWanted = isHurried, false
	case !isHurried && d.isHurried:
		d.isHurried = false
		d.scheduleNewConn(now)
	}
}

// isResting reports whether the driver currently follows its RareSchedule, and so sends a request only when it is this
// observer's turn.
func (d *serviceProbeDriver) isResting() bool { return d.probesRarely() && !d.isHurried }

// recordOutcome tells the pace how a request has ended. hasPodAnswered is false for errors of the application.
func (d *serviceProbeDriver) recordOutcome(sc *serviceConn, hasPodAnswered bool, at time.Time) {
	if !d.probesRarely() {
		return
	}
	outcome := probe.RequestFailed
	if hasPodAnswered && at.Sub(sc.lastRequestAt) <= d.cfg.Limits.MaxAnswerTime {
		outcome = probe.RequestAnswered
	}
	d.pace.RecordOutcome(outcome, at)
	d.observationChanged = true // the next request is too far away to report the answer time then
}

// adjustPace does nothing, because the answers of a heartbeat server set the pace.
func (d *mqttProbeDriver) adjustPace(time.Time) {}
