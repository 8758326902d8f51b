package heartbeats

import "time"

// simProcess is a simulated process on a node. It can be suspended, starved of CPU time, killed and
// restarted. While it can't run, its events are queued, like packets in the kernel's buffers.
type simProcess struct {
	cluster         *simCluster
	networkLocation int // where the process is in the network. See simNetwork
	// instanceID changes at each start, so that events for an earlier run can be ignored.
	instanceID int
	dead       bool
	diedAt     time.Duration

	suspended      bool          // suspended by SIGSTOP
	stalledUntil   time.Duration // the process gets no CPU time until this time
	totalStallTime time.Duration // total time without CPU, including the rest of the current stall
	wakeupQueued   bool          // the queue has an event for the end of the stall
	deferredEvents []queuedEvent // events that wait until the process can run

	clockSkew time.Duration // how far the process's clock is ahead
}

// isRunning reports whether the process can run now.
func (p *simProcess) isRunning() bool {
	return !p.dead && !p.suspended && p.stalledUntil <= p.cluster.now
}

// canRunElseDefer reports whether the process can handle an event now. If it is suspended, the event is deferred.
// If it is dead, the event is lost.
func (p *simProcess) canRunElseDefer(h eventHandler, kind int, arg int64) bool {
	switch {
	case p.dead:
		return false
	case p.isRunning():
		return true
	}
	p.deferredEvents = append(p.deferredEvents, queuedEvent{handler: h, kind: kind, arg: arg})
	return false
}

// clock returns the time that the process reads.
func (p *simProcess) clock() time.Time { return epoch.Add(p.cluster.now + p.clockSkew) }

func (p *simProcess) suspend() { p.suspended = true }

func (p *simProcess) resume() {
	p.suspended = false
	p.replayDeferredEvents()
}

// stallFor starves the process of CPU time for the duration d.
func (p *simProcess) stallFor(d time.Duration) {
	if until := p.cluster.now + d; until > p.stalledUntil {
		p.totalStallTime += until - max(p.stalledUntil, p.cluster.now)
		p.stalledUntil = until
	}
	if !p.wakeupQueued {
		p.wakeupQueued = true
		p.cluster.scheduleAt(p.stalledUntil, (*stallEndHandler)(p), 0, 0)
	}
}

// stallEndHandler wakes a process at the end of a stall.
type stallEndHandler simProcess

func (k *stallEndHandler) handle(int, int64) {
	p := (*simProcess)(k)
	if p.stalledUntil > p.cluster.now {
		p.cluster.scheduleAt(p.stalledUntil, k, 0, 0)
		return
	}
	p.wakeupQueued = false
	p.replayDeferredEvents()
}

// replayDeferredEvents reschedules, in their original order, the events that were deferred while the process
// couldn't run.
func (p *simProcess) replayDeferredEvents() {
	if !p.isRunning() {
		return
	}
	parked := p.deferredEvents
	p.deferredEvents = nil
	for _, e := range parked {
		p.cluster.scheduleAt(p.cluster.now, e.handler, e.kind, e.arg)
	}
}

func (p *simProcess) markDead() {
	p.dead, p.diedAt, p.suspended, p.stalledUntil, p.deferredEvents = true, p.cluster.now, false, 0, nil
}

func (p *simProcess) markStarted() {
	p.dead = false
	p.instanceID++
}
