package prober

import (
	"context"
	"errors"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// SimulatedConn is a simulator's connection for one request.
type SimulatedConn interface {
	// Stats returns the number of bytes written, and the kernel's counters.
	Stats() (bytesWritten uint64, stats probe.TCPStats)
	CloseWrite()
	Close()
}

// SimulatedEvents receives what happens on a SimulatedConn. Call Simulated.NextStepAt after each.
type SimulatedEvents struct {
	DialFailed func(error)
	// Connected takes the counters from before the request.
	Connected func(probe.TCPStats)
	// Ended takes what a ProbeFunc would return.
	Ended func(error)
}

// Simulated is a Prober that starts no goroutine and does no I/O, so that a simulator can run its decisions.
type Simulated struct{ prober *Prober }

// Simulate starts to probe a pod that isn't a heartbeat server. dial starts to connect and to send a request,
// and must return before the first event. cfg.Protocol is never opened.
func Simulate(ctx context.Context, cfg Config, source *timing.Source, dial func(SimulatedEvents) SimulatedConn) (*Simulated, error) {
	if cfg.Protocol == nil || cfg.Protocol.Multiplexes() {
		return nil, errors.New("only probes with one connection for each request can be simulated")
	}
	p, err := New(cfg)
	if err != nil {
		return nil, err
	}
	d := &serviceProbeDriver{Prober: p, source: source}
	s := &Simulated{p}
	handle := func(event func(now time.Time)) { p.step(ctx, p.nextWakeup(), source.Now(), event) }
	d.startConn = func(_ context.Context, sc *serviceConn) {
		var conn SimulatedConn
		conn = dial(SimulatedEvents{
			DialFailed: func(err error) { handle(func(now time.Time) { d.handleDialError(sc, err, now) }) },
			Connected: func(stats probe.TCPStats) {
				handle(func(now time.Time) { d.handleConnected(sc, simulatedConn{conn}, stats, now) })
			},
			Ended: func(err error) {
				handle(func(now time.Time) { d.handleResult(sc, classifyConnError(nil, err), now, now) })
			},
		})
		sc.cancel = conn.Close
	}
	p.driver = d
	p.start(ctx, source.Now())
	return s, nil
}

// NextStepAt returns when to call Step next.
func (s *Simulated) NextStepAt() time.Time { return s.prober.nextWakeup() }

// Step does the work that is due.
func (s *Simulated) Step(ctx context.Context, now time.Time) {
	s.prober.step(ctx, s.prober.nextWakeup(), now, nil)
}

// SetSuspected is Prober.SetSuspected. Call NextStepAt afterwards.
func (s *Simulated) SetSuspected(ctx context.Context, now time.Time, isSuspected bool) {
	s.prober.isSuspected.Store(isSuspected)
	s.prober.step(ctx, s.prober.nextWakeup(), now, s.prober.handleStatusChange)
}

type simulatedConn struct{ SimulatedConn }

func (c simulatedConn) recordStats(e *probe.Evidence, id int, now time.Time) {
	written, stats := c.Stats()
	e.RecordBytesWritten(id, written)
	e.RecordTCPStats(id, stats, now)
}

func (c simulatedConn) closeWrite() { c.CloseWrite() }
