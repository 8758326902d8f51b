package services

import (
	"slices"
	"time"
)

// These are Kubernetes' defaults.
const (
	// gracePeriod is the time from SIGTERM to SIGKILL.
	gracePeriod = 30 * time.Second
	// The back-off of restarts doubles from firstBackOff to maxBackOff. The kubelet forgets it after backOffExpiry.
	firstBackOff, maxBackOff, backOffExpiry = 10 * time.Second, 5 * time.Minute, 10 * time.Minute
)

const (
	// containerStartTime is how long the runtime takes to start a container.
	containerStartTime = time.Second
	// shutdownInterval is how often an application that shuts down looks for idle connections.
	shutdownInterval = 100 * time.Millisecond
)

// container is the state of a pod's only container.
type container struct {
	// A container runs before its application listens. isTerminating is true from SIGTERM until the application has exited.
	isRunning, isListening, isTerminating bool
	// terminations counts the SIGTERMs, and restarts the starts that have followed them.
	terminations, restarts       int
	startedAt, exitedAt, backOff time.Duration
	readinessProbe               *kubeletProbe
}

// terminate is what the kubelet does after a failed liveness probe. The pod stays ready until its readiness probe
// fails, or until the application has exited.
func (p *pod) terminate() {
	p.sim.note("kubelet: %s has failed its liveness probe, and gets SIGTERM", p)
	p.isTerminating = true
	p.terminations++
	p.shutDown(p.sim.now + gracePeriod)
}

// shutDown lets the application end gracefully, as soon as it can handle the signal. The application closes its port,
// its streams and its idle connections, and finishes the requests on the other connections. That is the harder case for
// Rollcall: if the application exited at once, these requests would fail in the twin, and a reset of them wouldn't
// count as harm.
func (p *pod) shutDown(killAt time.Duration) {
	all := p.processes()
	isStuck := func(w *process) bool { return w.isStalled() || w.isInLongRequest }
	if !isStuck(all[len(all)-1]) {
		p.closeListener()
		for _, c := range slices.Clone(p.conns) {
			if !isStuck(c.owner) && c.unread == nil && len(c.unreadMessages) == 0 && (c.serving == nil || c.serving.kind == streamRequest) {
				c.reset()
			}
		}
	}
	hasFinished := len(p.conns) == 0 && !slices.ContainsFunc(all, func(w *process) bool { return w.isStalled() || w.isBusy })
	if hasFinished || p.sim.now >= killAt {
		p.exit()
		return
	}
	p.sim.after(shutdownInterval, func() { p.shutDown(killAt) })
}

// closeListener resets the connections in the accept queue, as Linux does.
func (p *pod) closeListener() {
	for _, c := range p.acceptQueue {
		if c.isOpen {
			c.reset()
		}
	}
	p.isListening, p.acceptQueue = false, nil
}

// exit ends all processes and their connections. The pod keeps its network, so the severer's relays go on.
func (p *pod) exit() {
	p.closeListener()
	for _, c := range slices.Clone(p.conns) {
		c.reset()
	}
	for _, w := range p.processes() {
		w.hasExited = true
	}
	wait := p.nextBackOff()
	p.sim.note("kubelet: %s has exited, and restarts after a back-off of %v", p, wait)
	p.application, p.isRunning, p.isTerminating, p.exitedAt = application{}, false, false, p.sim.now
	p.publishContainer(false)
	p.sim.after(wait+containerStartTime, p.restart)
}

// nextBackOff returns how long the kubelet waits before it restarts the container that has just exited.
//
// The kubelet ends and starts a container in one pass, with the status from before that pass. So its check of the
// back-off sees only the exit before this one. The first restart doesn't count, and a container that has run for longer
// than the back-off restarts at once. See doBackOff in Kubernetes' pkg/kubelet/kuberuntime.
func (p *pod) nextBackOff() (wait time.Duration) {
	if p.restarts == 0 {
		return 0
	}
	if p.sim.now-p.startedAt > backOffExpiry {
		p.backOff = 0
	}
	if p.sim.now-p.exitedAt < p.backOff {
		wait = p.backOff
	}
	p.backOff = min(max(2*p.backOff, firstBackOff), maxBackOff)
	return wait
}

// restart starts a new application. Without a readiness probe, the pod is ready before that application listens.
func (p *pod) restart() {
	p.isRunning, p.startedAt = true, p.sim.now
	p.restarts++
	p.startApplication()
	if p.hasOutsideFault {
		p.setFault(p.sim.world.Fault, true)
	}
	p.workers[0].after(podStartTime, func() { p.isListening = !p.isTerminating })
	p.publishContainer(p.readinessProbe.Period == 0)
	p.readinessProbe.scheduleIn(0) // the kubelet probes a new container at once
}

// publishContainer writes the pod's status after the container has exited or started.
func (p *pod) publishContainer(isReady bool) {
	if p.isReady == isReady {
		p.sim.podChanged(p)
		return
	}
	p.setReady(isReady)
}
