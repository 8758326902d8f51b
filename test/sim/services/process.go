package services

import "time"

// process is a process of an application. It runs one task at a time, in the order of their arrival.
type process struct {
	sim   *simulation
	tasks []func()
	// isBusy is true while a task occupies the process for some simulated time, until release. isInTask is true during
	// the call of a task's function. It keeps a task that enqueues another from running that one at once.
	isBusy, isInTask bool
	// willAccept is true while one of the tasks is to accept a connection.
	willAccept           bool
	isStopped, isBlocked bool
	// hasExited is true after the end of its container. The process then does nothing.
	hasExited bool
	// overdue has the timers that have expired while the process was stopped or blocked.
	overdue []func()
	// isInLongRequest is true while one of the fault's long requests occupies the process.
	isInLongRequest bool
	// answeredAt is when the process last answered a client that still waited.
	answeredAt time.Duration

	// computing is the number of threads that use a processor. cpuTime is counted up to cpuCountedAt.
	computing             int
	cpuTime, cpuCountedAt time.Duration
	wakeups               uint64
}

func (p *process) isStalled() bool { return p.isStopped || p.isBlocked || p.hasExited }

func (p *process) enqueue(task func()) {
	p.tasks = append(p.tasks, task)
	p.runTasks()
}

func (p *process) runTasks() {
	for len(p.tasks) > 0 && !p.isInTask && !p.isBusy && !p.isStalled() {
		task := p.tasks[0]
		p.tasks = p.tasks[:copy(p.tasks, p.tasks[1:])]
		p.wakeups++
		p.isInTask = true
		task()
		p.isInTask = false
	}
}

// release ends the task that has set isBusy.
func (p *process) release() {
	p.isBusy = false
	p.runTasks()
}

// after calls do when d has passed and the process isn't stalled.
func (p *process) after(d time.Duration, do func()) {
	p.sim.after(d, func() {
		if p.isStalled() {
			p.overdue = append(p.overdue, do)
			return
		}
		do()
	})
}

// compute uses a processor for d, and then calls do.
func (p *process) compute(d time.Duration, do func()) {
	p.countCPUTime()
	p.computing++
	p.after(d, func() {
		p.countCPUTime()
		p.computing--
		do()
	})
}

// setStalled stops, blocks or resumes the process.
func (p *process) setStalled(isStopped, isBlocked bool) {
	p.countCPUTime()
	p.isStopped, p.isBlocked = isStopped, isBlocked
	if p.isStalled() {
		return
	}
	for _, do := range p.overdue {
		do()
	}
	p.overdue = nil
	p.runTasks()
}

// isRunning reports whether the process uses a processor. A blocked process does, as in an endless loop.
func (p *process) isRunning() bool { return !p.isStopped && (p.isBlocked || p.computing > 0) }

// countCPUTime brings cpuTime up to date, and returns it.
func (p *process) countCPUTime() time.Duration {
	if p.isRunning() {
		p.cpuTime += time.Duration(max(1, p.computing)) * (p.sim.now - p.cpuCountedAt)
	}
	p.cpuCountedAt = p.sim.now
	return p.cpuTime
}
