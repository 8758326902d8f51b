package services

import "time"

// kubeletProbe is the readiness or the liveness probe of one pod. It connects from the address of the pod's node.
type kubeletProbe struct {
	Probe
	pod        *pod
	isLiveness bool
	nextAt     time.Duration
	current    *conn // nil between two probes
	failures   int
}

// startKubeletProbes gives each probe a random phase, which is the same in the twin.
func (p *pod) startKubeletProbes() {
	start := func(k *kubeletProbe, use randomUse) *kubeletProbe {
		k.scheduleIn(scale(k.Period, newRandom(p.sim.world.Seed, use, p.index).Float64()))
		return k
	}
	p.readinessProbe = start(&kubeletProbe{Probe: p.sim.world.Readiness, pod: p}, forKubelet)
	start(&kubeletProbe{Probe: p.sim.world.Liveness, pod: p, isLiveness: true}, forLiveness)
}

// scheduleIn replaces the time of the next probe. It does nothing if the pod has no such probe.
func (k *kubeletProbe) scheduleIn(d time.Duration) {
	if k.Period == 0 {
		return
	}
	s := k.pod.sim
	k.nextAt = s.now + d
	s.after(d, func() {
		if s.now == k.nextAt && !k.pod.isDeleted {
			k.probe()
		}
	})
}

func (k *kubeletProbe) probe() {
	p, s := k.pod, k.pod.sim
	k.scheduleIn(k.Period)
	if !p.isRunning || k.isLiveness && p.isTerminating {
		return
	}
	c := s.dial(addressOf(nodeNetwork, p.node), p, k)
	c.route = mix(uint64(s.now)) // the probe reaches the same worker in the twin
	k.current = c
	s.after(k.Timeout, func() { k.end(c, false) })
}

func (k *kubeletProbe) onConnected(c *conn) {
	if !k.IsHTTP {
		k.end(c, true)
		return
	}
	r := newHealthCheck()
	r.isForLiveness = k.isLiveness
	c.send(r)
}

func (k *kubeletProbe) onAnswer(c *conn, r *request) { k.end(c, r.errorStatus == 0) }
func (k *kubeletProbe) onLost(c *conn)               { k.end(c, false) }

func (k *kubeletProbe) end(c *conn, hasPassed bool) {
	if c != k.current {
		return
	}
	k.current = nil
	c.leave()
	k.failures++
	if hasPassed {
		k.failures = 0
	}
	switch hasFailed := k.failures >= k.FailureThreshold; {
	case k.isLiveness && hasFailed:
		k.failures = 0
		k.pod.terminate()
	case !k.isLiveness && (hasPassed || hasFailed):
		k.pod.setReady(hasPassed && k.pod.isRunning)
	}
}

func newHealthCheck() *request {
	return &request{kind: healthCheck, compute: healthCheckTime, closesConn: true}
}
