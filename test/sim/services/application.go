package services

import (
	"net/http"
	"slices"
	"time"
)

// healthCheckTime is how long a health check computes.
const healthCheckTime = 300 * time.Microsecond

// application is the state of the program in a pod.
type application struct {
	workers []*process
	// primary holds the listening socket and serves nothing. It is nil if the application is a single process.
	primary *process
	// acceptedAt is when a worker last accepted a connection.
	acceptedAt time.Duration

	// These are only for Goroutines. Such an application has Application.Workers slots, and a request needs one to compute.
	// longInSlots counts the taken slots that hold a longRequest.
	takenSlots, longInSlots int
	waitingForSlot          []func()

	// A fault sets these.
	slowness             time.Duration // a factor
	isLocked, isDraining bool
	waitingForLock       []func()
	// refuse returns the status with which the application answers a request at once, or zero. It may be nil.
	refuse func(*request) int
}

func (p *pod) kind() ApplicationKind { return p.sim.world.Application.Kind }

func (p *pod) startApplication() {
	n := p.sim.world.Application.Workers
	if p.kind() == Goroutines {
		n = 1
	}
	for range n {
		p.workers = append(p.workers, &process{sim: p.sim})
	}
	if n > 1 || p.kind() == SyncWorkers {
		p.primary = &process{sim: p.sim}
	}
	p.slowness = 1
}

// processes returns the workers, and then the primary process.
func (p *pod) processes() []*process {
	if p.primary == nil {
		return p.workers
	}
	return append(slices.Clip(p.workers), p.primary)
}

// cpuTimeOf returns how long the threads of a process have used processors.
func (p *pod) cpuTimeOf(w *process) time.Duration {
	if p.sim.world.Application.Capacity == ConnectionPool {
		return w.countCPUTime() / poolCPUDivisor
	}
	return w.countCPUTime()
}

// offerConns tells the workers that a connection has arrived. The first free worker accepts it. The connection's
// route decides which worker is asked first. The order therefore doesn't depend on earlier connections, and Rollcall's
// probes don't change it.
func (p *pod) offerConns(route uint64) {
	first := int(route % uint64(len(p.workers)))
	for i := range p.workers {
		p.offerConnsTo(p.workers[(first+i)%len(p.workers)])
	}
}

// offerConnsTo lets a worker accept one connection in each turn of its loop, as libuv and gunicorn do.
func (p *pod) offerConnsTo(w *process) {
	if w.willAccept || len(p.acceptQueue) == 0 {
		return
	}
	w.willAccept = true
	w.enqueue(func() {
		w.willAccept = false
		if len(p.acceptQueue) == 0 {
			return
		}
		c := p.acceptQueue[0]
		p.acceptQueue, c.owner = p.acceptQueue[1:], w
		p.acceptedAt = p.sim.now
		w.enqueue(func() { p.read(c) })
		p.offerConnsTo(w)
	})
}

// read is the task that reads what has arrived on a connection.
func (p *pod) read(c *conn) {
	r := c.unread
	c.unread, c.unreadBytes = nil, 0
	if r == nil {
		p.readMessages(c)
		if c.hasFIN && (c.serving == nil || c.serving.kind == streamRequest || c.isSession()) {
			c.close()
		}
		return
	}
	c.serving = r
	if r.outcome == unanswered {
		r.isRead = true
	}
	p.handle(c, r)
}

// handle is the task that begins to work on a request.
func (p *pod) handle(c *conn, r *request) {
	w := c.owner
	if p.refuse != nil && r.kind == usualRequest {
		r.errorStatus = p.refuse(r)
	}
	switch {
	case r.errorStatus != 0:
		p.answer(c, r)
	case p.waitsForLock(r) && p.kind() == SyncWorkers:
		w.isBusy = true
		p.waitingForLock = append(p.waitingForLock, func() { p.handleExclusively(c, r) })
	case p.waitsForLock(r):
		p.waitingForLock = append(p.waitingForLock, func() { w.enqueue(func() { p.handle(c, r) }) })
	case p.kind() != Goroutines:
		p.handleExclusively(c, r)
	case r.kind == healthCheck:
		p.work(w, r, func() { p.answer(c, r) })
	default:
		p.handleInSlot(c, r)
	}
}

// waitsForLock reports whether a Deadlock or a BrokenRoute holds a request up. r is nil for an idle connection.
func (p *pod) waitsForLock(r *request) bool {
	if f := p.sim.world.Fault; f.Kind == BrokenRoute {
		return p.isLocked && r != nil && r.kind == usualRequest && mix(r.route)%uint64(f.Size) == 0
	}
	return p.isLocked && (r == nil || r.kind != healthCheck)
}

// handleExclusively works on a request, and keeps the process from all other tasks meanwhile.
func (p *pod) handleExclusively(c *conn, r *request) {
	w := c.owner
	w.isBusy, w.isInLongRequest = true, r.kind == longRequest
	p.work(w, r, func() {
		w.isInLongRequest = false
		if p.kind() == SyncWorkers {
			w.after(r.wait, func() {
				p.answer(c, r)
				w.release()
			})
			return
		}
		p.waitAndAnswer(c, r)
		w.release()
	})
}

// handleInSlot works on a request as soon as fewer than Application.Workers others compute.
func (p *pod) handleInSlot(c *conn, r *request) {
	if p.takenSlots == p.sim.world.Application.Workers {
		p.waitingForSlot = append(p.waitingForSlot, func() { p.handleInSlot(c, r) })
		return
	}
	long := 0
	if r.kind == longRequest {
		long = 1
	}
	p.takenSlots, p.longInSlots = p.takenSlots+1, p.longInSlots+long
	p.work(c.owner, r, func() {
		p.takenSlots, p.longInSlots = p.takenSlots-1, p.longInSlots-long
		p.waitAndAnswer(c, r)
		if len(p.waitingForSlot) > 0 {
			next := p.waitingForSlot[0]
			p.waitingForSlot = p.waitingForSlot[1:]
			next()
		}
	})
}

// work calls then when a request has occupied its worker for long enough. A long request uses no processor in that
// time: it sleeps, as in a blocking call.
func (p *pod) work(w *process, r *request, then func()) {
	if r.kind == longRequest {
		w.after(r.compute, then)
		return
	}
	w.compute(r.compute*p.slowness, then)
}

// waitAndAnswer leaves the process free for other work while the request waits.
func (p *pod) waitAndAnswer(c *conn, r *request) {
	if r.wait == 0 {
		p.answer(c, r)
		return
	}
	p.sim.after(r.wait, func() { c.owner.enqueue(func() { p.answer(c, r) }) })
}

func (p *pod) answer(c *conn, r *request) {
	if r.kind == healthCheck && p.isDraining && !r.isForLiveness {
		r.errorStatus = http.StatusServiceUnavailable
	}
	if r.errorStatus == 0 {
		r.errorStatus = r.limitStatus
	}
	if p.isTerminating && !p.isListening && !c.isChannel() {
		c.isDraining = true
	}
	c.write(r, answerSize)
	if r.kind != healthCheck && r.outcome == unanswered {
		c.owner.answeredAt = p.sim.now
	}
	if r.kind == streamRequest && !c.hasFIN {
		p.scheduleEvent(c, r)
		return
	}
	if r.isDelivered {
		if c.runningMessages--; c.runningMessages > 0 {
			return
		}
	}
	c.serving = nil
	if r.closesConn || c.hasFIN || p.kind() == SyncWorkers {
		c.close()
	}
}

// scheduleEvent sends the next event of a stream when it is due. A Deadlock holds events up, too.
func (p *pod) scheduleEvent(c *conn, r *request) {
	var send func()
	send = func() {
		if p.waitsForLock(r) {
			p.waitingForLock = append(p.waitingForLock, func() { c.owner.enqueue(send) })
		} else if c.isOpen {
			c.write(r, eventSize)
			p.scheduleEvent(c, r)
		}
	}
	p.sim.after(r.client.Every, func() { c.owner.enqueue(send) })
}

// isStalledFor reports whether a fault keeps the application from serving a connection now. Only the score uses this
// knowledge. Rollcall doesn't get it.
func (p *pod) isStalledFor(c *conn) bool {
	canWork := func(w *process) bool { return !w.isStalled() && !w.isInLongRequest }
	switch r := c.serving; {
	case p.waitsForLock(r), p.isLocked && p.kind() == SyncWorkers, r != nil && r.kind == longRequest:
		return true
	case p.longInSlots == p.sim.world.Application.Workers:
		return r == nil || r.kind != streamRequest
	case c.owner != nil:
		return !canWork(c.owner)
	}
	return !slices.ContainsFunc(p.workers, canWork)
}
