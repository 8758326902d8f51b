package services

import (
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// agent runs the probers of one node.
type agent struct {
	reporter
	node    int
	base    prober.Config
	probers map[*pod]*podProber
	// successCodes are the statuses of a health check that count as good answers, besides 200.
	successCodes prober.StatusCodes
}

func newAgent(in *installation, node int) (*agent, error) {
	metrics, err := prober.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		return nil, err
	}
	spec := in.api.presence.Resolved().Spec.Servers
	overload := spec.Overload
	a := &agent{reporter: newReporter(in, nodeName(node)), node: node, probers: map[*pod]*podProber{}, base: prober.Config{
		Protocol: &prober.HTTPProbe{}, Interval: wire.ServiceProbeInterval(int(overload.Observers)),
		Limits:        probe.Limits{MaxAnswerTime: overload.AnswerTime.Duration, OverloadWindow: overload.Window.Duration},
		StallDetector: &report.StallDetector{}, Logger: in.logger("agent", node), Metrics: metrics,
	}}
	if interval := spec.Probe.Interval; interval != nil {
		a.base.Rare = prober.RareSchedule{Interval: interval.Duration, BatchOffset: in.source.DurationN(time.Second)}
	}
	if spec.Probe.HTTP != nil {
		a.successCodes, err = prober.ParseStatusCodes(spec.Probe.HTTP.Codes)
	}
	return a, err
}

// processorDelay draws a random time for which the agent waits for a processor: see World.AgentDelay.
func (a *agent) processorDelay() time.Duration {
	return scale(a.in.sim.world.AgentDelay, a.in.source.Random.ExpFloat64())
}

// podProber is the prober of one agent for one pod.
type podProber struct {
	agent    *agent
	pod      *pod
	prober   *prober.Simulated
	nextStep alarm
	// suspicion is the pod's entry in the Presence's status, if the pod is Suspect or worse.
	suspicion suspicion
}

type suspicion struct {
	state string
	since int64
}

// startProbing does nothing if the agent already probes the pod. index is the agent's position among the pod's observers.
func (a *agent) startProbing(p *pod, index, observers int) {
	if a.probers[p] != nil {
		return
	}
	in, cfg, pp := a.in, a.base, &podProber{agent: a, pod: p}
	cfg.Pod, cfg.Address, cfg.IntervalOffset = podKey(p), netip.AddrPortFrom(p.address, appPort).String(), in.source.DurationN(cfg.Interval)
	cfg.Rare.ObserverIndex = func() (int, int) { return index, observers }
	cfg.OnObservation = func(o wire.Observation) {
		o.Incarnation = p.name
		a.collector.SetObservation(cfg.Pod, cfg.Limits.MaxAnswerTime, o)
	}
	var err error
	if pp.prober, err = prober.Simulate(in.ctx, cfg, in.source, pp.dial); err != nil {
		in.fail(err)
		return
	}
	pp.nextStep = alarm{sim: in.sim, ring: func() { pp.step(func() { pp.prober.Step(in.ctx, in.now()) }) }}
	pp.nextStep.set(pp.prober.NextStepAt())
	a.probers[p] = pp
}

func (a *agent) stopProbing(p *pod) {
	if pp := a.probers[p]; pp != nil {
		pp.nextStep.set(time.Time{})
		delete(a.probers, p)
		a.collector.RemovePod(podKey(p))
		a.reportChanges()
	}
}

// readSuspicions tells the probers about a new status of the Presence. Only a prober with probe.interval needs that: it
// rests between its turns, but hurries while the controller suspects its pod.
func (a *agent) readSuspicions(presence *v1alpha1.Presence) {
	for _, p := range a.in.sim.pods {
		pp := a.probers[p]
		if pp == nil || a.base.Rare.Interval == 0 {
			continue
		}
		var next suspicion
		for _, m := range presence.Status.NotAlive {
			if state := verdict.State(m.State); m.Name == p.name && (state == verdict.Suspect || state.IsFailed()) {
				next = suspicion{m.State, m.Since.UnixNano()}
			}
		}
		if next != pp.suspicion {
			pp.suspicion = next
			pp.step(func() { pp.prober.SetSuspected(a.in.ctx, a.in.now(), next.state != "") })
		}
	}
}

// step runs call, which must call the prober. It then schedules the prober's next step, and reports what has changed.
// It does nothing after the pod was deleted.
func (pp *podProber) step(call func()) {
	if !pp.pod.isDeleted {
		call()
		pp.nextStep.set(pp.prober.NextStepAt())
		pp.agent.reportChanges()
	}
}

func (pp *podProber) dial(events prober.SimulatedEvents) prober.SimulatedConn {
	s, c := pp.pod.sim, &probeConn{podProber: pp, events: events}
	c.conn = s.dialAfter(pp.agent.processorDelay(), addressOf(agentNetwork, pp.agent.node), pp.pod, c)
	s.after(probe.DialTimeout, func() {
		if !c.isConnected && !c.hasEnded {
			c.end(events.DialFailed, os.ErrDeadlineExceeded)
		}
	})
	return c
}

// probeConn is the agent's end of a connection.
type probeConn struct {
	*podProber
	events                prober.SimulatedEvents
	conn                  *conn
	isConnected, hasEnded bool
	written               uint64
}

func (c *probeConn) Stats() (uint64, probe.TCPStats) {
	return c.written, probe.TCPStats{BytesAcked: c.written, PacketLossEvents: uint64(c.conn.synRetries)}
}

func (c *probeConn) CloseWrite() { c.conn.closeWrite() }

func (c *probeConn) Close() {
	c.hasEnded = true
	c.conn.leave()
}

// end tells the prober how the request has ended.
func (c *probeConn) end(event func(error), err error) {
	c.hasEnded = true
	c.step(func() { event(err) })
}

func (c *probeConn) onConnected(*conn) {
	_, stats := c.Stats()
	c.isConnected, c.written = true, requestSize
	c.conn.send(newHealthCheck())
	c.step(func() { c.events.Connected(stats) })
}

func (c *probeConn) onAnswer(_ *conn, r *request) {
	var err error
	hasStatus := func(codes [2]int) bool { return codes[0] <= r.errorStatus && r.errorStatus <= codes[1] }
	if r.errorStatus != 0 && !slices.ContainsFunc(c.agent.successCodes, hasStatus) {
		err = &prober.ApplicationError{Status: strconv.Itoa(r.errorStatus)}
	}
	c.pod.sim.after(c.agent.processorDelay(), func() { c.end(c.events.Ended, err) })
}

func (c *probeConn) onLost(*conn) {
	if c.conn.wasRefused {
		c.end(c.events.DialFailed, syscall.ECONNREFUSED)
		return
	}
	c.end(c.events.Ended, syscall.ECONNRESET)
}
