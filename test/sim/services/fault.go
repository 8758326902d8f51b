package services

import "time"

func (s *simulation) victim() *pod { return s.pods[0] }

func (s *simulation) scheduleFault() {
	f := s.world.Fault
	if f.Kind == NoFault {
		return
	}
	for _, p := range s.pods {
		if p != s.victim() && (!f.HitsNode || p.node != s.victim().node) {
			continue
		}
		for i := range time.Duration(f.Repeats + 1) {
			at := f.At + i*f.Every
			s.after(at, func() {
				s.note("fault of %s: %s", p, f)
				p.setFault(f, true)
			})
			s.after(at+f.Length, func() {
				s.note("the fault of %s ends", p)
				p.setFault(f, false)
			})
		}
	}
}

// stallLength returns the longest time for which a stall can have kept the application from serving a connection. The
// time counts from the beginning of the fault, or from the application's start or last work if that is later. Only the
// score uses this knowledge. Rollcall doesn't get it.
func (p *pod) stallLength(c *conn) time.Duration {
	f, now := p.sim.world.Fault, p.sim.now
	beganAt := f.At
	if f.Repeats > 0 && f.Every >= f.Length && f.isStall() && f.Kind != LongRequests {
		beganAt += min((now-f.At)/f.Every, time.Duration(f.Repeats)) * f.Every
	}
	beganAt = max(beganAt, p.startedAt)
	if c.owner != nil {
		return now - max(beganAt, c.owner.answeredAt)
	}
	// A connection in the accept queue has no worker yet. Its stall counts from the pod's last accept or from the pod's
	// last answer, whichever is earlier.
	var answeredAt time.Duration
	for _, w := range p.workers {
		answeredAt = max(answeredAt, w.answeredAt)
	}
	return now - max(beganAt, min(p.acceptedAt, answeredAt))
}

// setFault begins or ends a fault.
func (p *pod) setFault(f Fault, isOn bool) {
	p.hasOutsideFault = isOn && f.outlastsRestart()
	switch f.Kind {
	case Stop, Block:
		hit := p.workers
		if f.HitsOneWorker {
			hit = hit[:min(1, len(hit))]
		} else if f.Kind == Stop {
			hit = p.processes()
		}
		for _, w := range hit {
			w.setStalled(isOn && f.Kind == Stop, isOn && f.Kind == Block)
		}
	case LongRequests:
		for i := 0; isOn && i < f.Size; i++ {
			c := p.sim.addClient(Clients{Kind: Fresh, StartsOnVictim: true})
			c.send(&request{client: c, kind: longRequest, compute: f.Length, closesConn: true})
		}
	case RetriedRequest:
		if isOn {
			c := p.sim.addClient(Clients{Kind: Fresh, Timeout: f.Every, StartsOnVictim: p.sim.now == f.At})
			c.send(&request{client: c, kind: longRequest, route: c.requestRandom.Uint64(), compute: f.Length, closesConn: true})
		}
	case Deadlock, BrokenRoute:
		p.isLocked = isOn
		for _, resume := range p.waitingForLock {
			resume()
		}
		p.waitingForLock = nil
	case Slow:
		p.slowness = 1
		if isOn {
			p.slowness = time.Duration(f.Size)
		}
	case Draining:
		p.isDraining = isOn
	case Refusals:
		p.refuse = nil
		if isOn {
			p.refuse = func(*request) int { return f.Status }
		}
	}
}
