package sim

import "time"

// baselineDetector is another way to detect failures, for comparison with Rollcall.
type baselineDetector interface {
	name() string
	start()
}

// These are the names of the detectors in tables. The liveness probes also restart servers.
const (
	baselineTCPProbe           = "tcpSocket"
	baselineHTTPProbe          = "httpGet readiness"
	baselineLivenessProbe      = "liveness"
	baselineTunedLivenessProbe = "liveness, tuned"
	baselineMemberlist         = "memberlist"
	baselinePhiAccrual         = "phi-accrual 8"
	baselineNodeLease          = "node lease"
)

// BaselineNames are the detectors that Rollcall is compared with, in the order of the table.
var BaselineNames = []string{baselineTCPProbe, baselineHTTPProbe, baselineLivenessProbe, baselineTunedLivenessProbe, baselineMemberlist, baselinePhiAccrual, baselineNodeLease}

// baselineDetectorFactories create the detectors that Rollcall is compared with. The detectors from one
// factory share a simulation run. A detector that restarts servers needs a run of its own.
var baselineDetectorFactories = []func(cl *simCluster) []baselineDetector{
	func(cl *simCluster) []baselineDetector {
		return []baselineDetector{
			&kubeletProber{cluster: cl, detectorName: baselineTCPProbe, period: 10 * time.Second, failureThreshold: 3},
			&kubeletProber{cluster: cl, detectorName: baselineHTTPProbe, period: 10 * time.Second, failureThreshold: 3, isHTTP: true},
			newMemberlistDetector(cl), &phiDetector{cluster: cl}, &nodeLeaseDetector{cluster: cl},
		}
	},
	func(cl *simCluster) []baselineDetector {
		return []baselineDetector{&kubeletProber{cluster: cl, detectorName: baselineLivenessProbe, period: 10 * time.Second, failureThreshold: 3, isHTTP: true, isLiveness: true, gracePeriod: 30 * time.Second}}
	},
	func(cl *simCluster) []baselineDetector {
		return []baselineDetector{&kubeletProber{cluster: cl, detectorName: baselineTunedLivenessProbe, period: time.Second, failureThreshold: 2, isHTTP: true, isLiveness: true}}
	},
}

// shouldDetect reports whether the named baseline detector is expected to detect the fault. For example, a
// kubelet's probe can't detect that the kubelet's own node is powered off.
func shouldDetect(name string, f *injectedFault) bool {
	switch name {
	case baselineTCPProbe, baselineHTTPProbe, baselineLivenessProbe, baselineTunedLivenessProbe:
		return f.targetKind == kindServer && !f.isNodePoweredOff
	case baselineNodeLease:
		return f.targetKind == kindNode
	}
	return true
}

// kubeletProber simulates the kubelets' probes of all servers, with timeoutSeconds: 1 and successThreshold:
// 1. It assumes that a server's HTTP handler answers only if the server can also answer its clients.
type kubeletProber struct {
	cluster             *simCluster
	detectorName        string
	period              time.Duration // the probe's periodSeconds
	failureThreshold    int
	isHTTP              bool          // an HTTP probe needs a working process. The kernel alone answers a TCP probe
	isLiveness          bool          // a liveness probe restarts the server
	gracePeriod         time.Duration // the pod's terminationGracePeriodSeconds
	consecutiveFailures []int         // indexed by server
	restartsByServer    []int
	restarting          []bool
}

func (k *kubeletProber) name() string { return k.detectorName }

func (k *kubeletProber) start() {
	k.consecutiveFailures, k.restartsByServer, k.restarting = make([]int, len(k.cluster.servers)), make([]int, len(k.cluster.servers)), make([]bool, len(k.cluster.servers))
	for i := range k.cluster.servers {
		k.cluster.scheduleAt(time.Duration(k.cluster.rnd.Int64N(int64(k.period))), k, 0, int64(i))
	}
}

// handle probes one server.
func (k *kubeletProber) handle(_ int, server int64) {
	cl, i := k.cluster, int(server)
	s := cl.servers[i]
	cl.scheduleAt(cl.now+k.period, k, 0, server)
	switch {
	case cl.net.isNodePoweredOff[s.networkLocation] || k.restarting[i]:
	case s.dead:
		k.noteProbeResult(i, false)
	case !k.isHTTP:
		k.noteProbeResult(i, true)
	default:
		done, instance := false, s.instanceID
		end := func(ok bool) {
			if !done {
				done = true
				k.noteProbeResult(i, ok)
			}
		}
		var ask func()
		ask = func() {
			switch {
			case s.instanceID != instance || done:
			case !s.isResponsive():
				s.deferUntilResponsive(ask)
			default:
				s.processPacket(pingCPUTime, func() bool { return !done }, func() { end(true) })
			}
		}
		ask()
		cl.scheduleAfter(time.Second, func() { end(false) })
	}
}

// noteProbeResult records the result of a probe of server i, and reports the server as failed after
// failureThreshold failures in a row.
func (k *kubeletProber) noteProbeResult(i int, ok bool) {
	if ok {
		k.consecutiveFailures[i] = 0
		k.cluster.checker.noteVerdict(k.detectorName, kindServer, i, false)
		return
	}
	if k.consecutiveFailures[i]++; k.consecutiveFailures[i] < k.failureThreshold {
		return
	}
	k.cluster.checker.noteVerdict(k.detectorName, kindServer, i, true)
	if k.isLiveness && !k.restarting[i] {
		k.restartContainer(i)
	}
}

// restartContainer restarts a container. The kubelet waits for 1 s the first time, then 10 s, and then twice as long
// each time, up to 5 minutes.
func (k *kubeletProber) restartContainer(i int) {
	cl, s := k.cluster, k.cluster.servers[i]
	k.restarting[i] = true
	wait := time.Duration(0)
	if !s.isResponsive() { // a server that hangs doesn't end on SIGTERM either
		wait = k.gracePeriod
	}
	cl.scheduleAfter(wait, func() {
		k.restarting[i] = false
		k.consecutiveFailures[i] = 0
		if s.dead {
			return
		}
		cl.checker.statsByDetector[k.detectorName].serverRestarts++
		backoff := time.Second
		if n := k.restartsByServer[i]; n > 0 {
			backoff = min(10*time.Second<<min(n-1, 6), 5*time.Minute)
		}
		k.restartsByServer[i]++
		s.crash()
		cl.scheduleAfter(backoff, func() {
			s.restartIfDead()
			cl.checker.noteVerdict(k.detectorName, kindServer, i, false)
		})
	})
}

const (
	leaseRenewInterval     = 10 * time.Second // how often a kubelet renews its Lease
	nodeMonitorGracePeriod = 50 * time.Second // --node-monitor-grace-period
	nodeMonitorPeriod      = 5 * time.Second  // --node-monitor-period
)

// nodeLeaseDetector is what Kubernetes does itself: the controller manager marks a node NotReady if its kubelet
// hasn't renewed its Lease for nodeMonitorGracePeriod.
type nodeLeaseDetector struct {
	cluster   *simCluster
	renewedAt []time.Duration // when each kubelet last renewed its Lease, by node
}

// These are the events of a nodeLeaseDetector.
const (
	eventLeaseCheck = iota
	eventLeaseRenew // the event's argument is the index of the node
)

func (l *nodeLeaseDetector) name() string { return baselineNodeLease }

func (l *nodeLeaseDetector) start() {
	l.renewedAt = make([]time.Duration, len(l.cluster.agents))
	for i := range l.renewedAt {
		l.cluster.scheduleAt(time.Duration(l.cluster.rnd.Int64N(int64(leaseRenewInterval))), l, eventLeaseRenew, int64(i))
	}
	l.cluster.scheduleAt(nodeMonitorPeriod, l, eventLeaseCheck, 0)
}

func (l *nodeLeaseDetector) handle(kind int, arg int64) {
	cl := l.cluster
	if kind == eventLeaseRenew {
		if a := cl.agents[arg]; !a.dead {
			cl.sendTCP(a.networkLocation, cl.net.etcdLocation(), func() bool { return !a.dead }, func() {
				if !cl.etcd.unavailable {
					l.renewedAt[arg] = cl.now
				}
			})
		}
		cl.scheduleAt(cl.now+leaseRenewInterval, l, eventLeaseRenew, arg)
		return
	}
	for i, at := range l.renewedAt {
		cl.checker.noteVerdict(baselineNodeLease, kindNode, i, cl.now-at > nodeMonitorGracePeriod)
	}
	cl.scheduleAt(cl.now+nodeMonitorPeriod, l, eventLeaseCheck, 0)
}
