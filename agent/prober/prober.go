// Package prober probes pods the way that their clients use them. A Prober probes one
// pod. It records what it sees in a probe.Evidence, which then judges the pod.
package prober

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// tcpKeepAlive enables TCP keepalives on probe connections. A probe stops sending when too many requests are
// unanswered. Without keepalives it wouldn't notice that the pod's machine has rebooted and lost the
// connection, and the pod would seem to hang forever.
var tcpKeepAlive = net.KeepAliveConfig{Enable: true, Idle: probe.TCPKeepAliveIdle, Interval: probe.TCPKeepAliveIdle, Count: 3}

// Config configures a Prober. The pod is a heartbeat server unless Protocol is set.
type Config struct {
	// Pod is the pod's name, as "namespace/pod". Address is the "host:port" on which it listens.
	Pod, Address string
	// Limits come from the pod's Presence.
	Limits probe.Limits

	// Protocol is how to probe a pod that isn't a heartbeat server. The prober sends such a pod two
	// requests per Interval: see wire.ServiceProbeInterval.
	Protocol Protocol
	Interval time.Duration
	// Rare lowers that rate while the pod is healthy.
	Rare RareSchedule

	// ClientID returns the client ID of session n with a heartbeat server. Sessions that exist
	// at the same time need different IDs.
	ClientID func(n int) string
	// User is the MQTT user name. Token returns the password for each connection; an empty one
	// isn't sent.
	User  string
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection to a heartbeat server. Nil means plain TCP.
	TLS func() *tls.Config
	// SessionLifetime defaults to probe.SessionLifetime. Only tests set it.
	SessionLifetime time.Duration

	// IntervalOffset is the offset of the requests within each Interval. Each observer of a pod should have a
	// different offset. Probes of heartbeat servers use no offset: all observers send at timing.NextTick, so that the
	// pod wakes up only once for them.
	IntervalOffset time.Duration
	// NextRequestAt returns when to send the next request, for observers that must take turns. If it is set,
	// it overrides Interval and IntervalOffset.
	NextRequestAt func(now time.Time) time.Time

	// OnObservation is called with the current probe result whenever a request is due. If Rare is set, it is called
	// when a request has ended instead. It is also called immediately when the result changes. All calls come from one
	// goroutine. It must not block.
	OnObservation func(wire.Observation)
	// StallDetector is shared by all loops of the process.
	StallDetector *report.StallDetector
	Logger        *slog.Logger
	Metrics       *Metrics
}

func (c *Config) validate() error {
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		return fmt.Errorf("address of %s: %w", c.Pod, err)
	}
	if c.SessionLifetime == 0 {
		c.SessionLifetime = probe.SessionLifetime
	}
	if c.Protocol == nil {
		c.Interval = probe.RequestInterval
	} else if c.Interval < wire.ServiceProbeInterval(1) {
		return fmt.Errorf("%s: one question every %v is more than %d per second", c.Pod, c.Interval, wire.MaxProbesPerSecond)
	}
	switch {
	case c.Limits.MaxAnswerTime <= 0 || c.Limits.OverloadWindow <= 0:
		return fmt.Errorf("limits of %s: answer time %v and window %v must be positive", c.Pod, c.Limits.MaxAnswerTime, c.Limits.OverloadWindow)
	case c.IntervalOffset < 0 || c.IntervalOffset >= c.Interval:
		return fmt.Errorf("phase %v is not within %v", c.IntervalOffset, c.Interval)
	}
	return nil
}

// Prober probes one pod.
type Prober struct {
	cfg           Config
	loopCallbacks chan func(now time.Time) // callbacks that connections queue for the loop
	loopDone      chan struct{}            // closed when the loop ends
	wg            sync.WaitGroup
	statusChanged chan struct{} // signals a call of SetSuspected
	isSuspected   atomic.Bool

	// Only the goroutine of Run uses the fields below.

	driver             requestDriver
	evidence           *probe.Evidence
	judgement          probe.Judgement
	observation        wire.Observation
	observationChanged bool // true if the observation has changed since OnObservation was last called
	pace               probe.Pace
	isRequestWanted    bool // true if the controller suspects the pod, and no request has been scheduled for that
}

// requestDriver decides when to connect and to send requests. There is one implementation for heartbeat
// servers and one for all others. The prober's loop calls its methods.
type requestDriver interface {
	// start schedules the first request.
	start(ctx context.Context, now time.Time)
	// nextWakeup returns when tick must be called next.
	nextWakeup() time.Time
	// tick starts the dials and requests that are due. It reports whether a request was due.
	tick(ctx context.Context, now time.Time) bool
	// adjustPace moves the next request, if the last judgement calls for another pace.
	adjustPace(now time.Time)
	closeAll()
}

// New validates cfg and returns a Prober. The Prober doesn't connect until Run is called.
func New(cfg Config) (*Prober, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Prober{cfg: cfg, loopCallbacks: make(chan func(time.Time), 16), loopDone: make(chan struct{}), statusChanged: make(chan struct{}, 1)}
	if cfg.Protocol == nil {
		p.driver = &mqttProbeDriver{Prober: p, connsByID: map[int]*mqttConn{}}
	} else {
		d := &serviceProbeDriver{Prober: p}
		p.driver, d.startConn = d, d.startSocket
	}
	return p, nil
}

// Run probes until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	p.start(ctx, time.Now())
	defer func() {
		cancel()
		p.driver.closeAll()
		close(p.loopDone)
		p.wg.Wait()
		for len(p.loopCallbacks) > 0 { // Run the remaining callbacks, which close the connections whose dial finished after the loop had ended.
			(<-p.loopCallbacks)(time.Now())
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		wakeAt := p.nextWakeup()
		timer.Reset(time.Until(wakeAt))
		var event func(time.Time)
		select {
		case <-ctx.Done():
			return nil
		case event = <-p.loopCallbacks:
		case <-p.statusChanged:
			event = p.handleStatusChange
		case <-timer.C:
		}
		p.step(ctx, wakeAt, time.Now(), event)
	}
}

func (p *Prober) start(ctx context.Context, now time.Time) {
	p.evidence = probe.NewEvidence(now)
	p.driver.start(ctx, now)
}

func (p *Prober) nextWakeup() time.Time {
	return timing.Earliest(p.driver.nextWakeup(), p.judgement.RecheckAt)
}

// step is one round of the loop. wakeAt is when its timer was due. event may be nil.
func (p *Prober) step(ctx context.Context, wakeAt, now time.Time, event func(now time.Time)) {
	if p.cfg.StallDetector.CheckForStall(wakeAt, now) {
		p.cfg.Logger.Debug("Probe loop was stalled", "server", p.cfg.Pod, "late", now.Sub(wakeAt))
	}
	p.evidence.RecordProcessStall(p.cfg.StallDetector.LastStallEnd())
	if event != nil {
		event(now)
	}
	p.judgeAndReport(now, p.driver.tick(ctx, now))
	p.driver.adjustPace(now)
}

// runInEventLoop queues event to run on the goroutine of Run. It returns false if Run has ended.
func (p *Prober) runInEventLoop(event func(now time.Time)) bool {
	select {
	case p.loopCallbacks <- event:
		return true
	case <-p.loopDone:
		return false
	}
}

// judgeAndReport judges the pod, and reports the result if a request was due or something has changed.
func (p *Prober) judgeAndReport(now time.Time, wasRequestDue bool) {
	before := p.judgement
	p.judgement = p.evidence.Judge(p.cfg.Limits, p.judgement, now)
	j := p.judgement
	p.pace.RecordJudgement(j, now)
	if j.Result != before.Result {
		p.cfg.Metrics.probeResultChanges.WithLabelValues(string(j.Result)).Inc()
		p.cfg.Logger.Info("Probe band changed", "server", p.cfg.Pod, "from", before.Result, "to", j.Result, "detail", j.Detail)
	}
	if j.Result == "" || (!wasRequestDue || p.probesRarely()) && !p.observationChanged && j.Result == before.Result && j.Detail == before.Detail {
		return
	}
	p.observationChanged = false
	p.observation.Result, p.observation.Since, p.observation.Detail, p.observation.Address = j.Result, j.Since, j.Detail, p.cfg.Address
	p.observation.PodHasAnswered = p.cfg.Protocol != nil && p.evidence.HasAnsweredInTime()
	p.observation.AnswerTimeMicros = p.evidence.MedianLatency(p.latencyWindow(now), now).Microseconds()
	p.cfg.OnObservation(p.observation)
}
