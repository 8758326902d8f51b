package sim

import (
	"math"
	"time"
)

// phiDetector is the accrual failure detector of Hayashibara et al. (2004), with a threshold of 8. Every process
// sends a heartbeat per second by UDP to one monitor, from a thread of its own. The window of 1,000
// heartbeats and the smallest standard deviation are Akka's defaults. Akka's acceptable pause of 3 s isn't
// added.
type phiDetector struct {
	cluster         *simCluster
	monitorLocation int
	processes       []phiHeartbeatHistory
}

// phiHeartbeatHistory holds the intervals, in seconds, between the recent heartbeats of one monitored
// process.
type phiHeartbeatHistory struct {
	target            faultTarget
	process           *simProcess
	lastArrivalAt     time.Duration
	intervals         []float64
	oldestIndex       int // index of the oldest element of intervals
	intervalSum       float64
	intervalSquareSum float64
	timerGeneration   int64 // changes with each heartbeat, so that outdated timeout events can be ignored
}

const (
	phiHeartbeatInterval = time.Second
	phiWindowSize        = 1000
	phiMinStdDev         = 0.1
	// phiThresholdStdDevs is how many standard deviations above the mean a heartbeat interval must be for phi
	// to reach 8. A normal distribution exceeds this value with a probability of 10^-8.
	phiThresholdStdDevs = 5.612
)

// These are the events of a process. The process's index is in the low 32 bits of the argument.
const (
	eventPhiSendHeartbeat = iota
	eventPhiHeartbeatArrived
	eventPhiThresholdExceeded // the high bits of the argument are phiHeartbeatHistory.timerGeneration
)

func (p *phiDetector) name() string { return baselinePhiAccrual }

func (p *phiDetector) start() {
	for i, s := range p.cluster.servers {
		p.processes = append(p.processes, phiHeartbeatHistory{target: faultTarget{kindServer, i}, process: &s.simProcess})
	}
	for i, a := range p.cluster.agents {
		p.processes = append(p.processes, phiHeartbeatHistory{target: faultTarget{kindNode, i}, process: &a.simProcess})
	}
	for i := range p.processes {
		p.cluster.scheduleAt(time.Duration(p.cluster.rnd.Int64N(int64(phiHeartbeatInterval))), p, eventPhiSendHeartbeat, int64(i))
	}
}

func (p *phiDetector) handle(kind int, arg int64) {
	i := int(arg & 0xffffffff)
	x, cl := &p.processes[i], p.cluster
	switch kind {
	case eventPhiSendHeartbeat:
		cl.scheduleAt(max(cl.now+phiHeartbeatInterval, x.process.pausedUntil), p, eventPhiSendHeartbeat, arg)
		if x.process.isRunning() && cl.packetArrives(x.process.networkLocation, p.monitorLocation) {
			cl.scheduleAt(cl.now+cl.packetLatency(x.process.networkLocation, p.monitorLocation), p, eventPhiHeartbeatArrived, arg)
		}
	case eventPhiHeartbeatArrived:
		p.handleHeartbeat(x, i)
	case eventPhiThresholdExceeded:
		if arg>>32 == x.timerGeneration {
			cl.checker.noteVerdict(baselinePhiAccrual, x.target.kind, x.target.index, true)
		}
	}
}

// handleHeartbeat records a heartbeat, and schedules the time at which the process counts as failed if no
// further heartbeat arrives.
func (p *phiDetector) handleHeartbeat(x *phiHeartbeatHistory, i int) {
	cl := p.cluster
	if x.lastArrivalAt > 0 {
		gap := (cl.now - x.lastArrivalAt).Seconds()
		if len(x.intervals) < phiWindowSize {
			x.intervals = append(x.intervals, gap)
		} else {
			old := x.intervals[x.oldestIndex]
			x.intervalSum, x.intervalSquareSum = x.intervalSum-old, x.intervalSquareSum-old*old
			x.intervals[x.oldestIndex] = gap
			x.oldestIndex = (x.oldestIndex + 1) % phiWindowSize
		}
		x.intervalSum, x.intervalSquareSum = x.intervalSum+gap, x.intervalSquareSum+gap*gap
	}
	x.lastArrivalAt = cl.now
	cl.checker.noteVerdict(baselinePhiAccrual, x.target.kind, x.target.index, false)
	mean, deviation := phiHeartbeatInterval.Seconds(), phiHeartbeatInterval.Seconds()/4
	if n := float64(len(x.intervals)); n > 0 {
		mean = x.intervalSum / n
		deviation = math.Sqrt(max(0, x.intervalSquareSum/n-mean*mean))
	}
	x.timerGeneration++
	limit := mean + phiThresholdStdDevs*max(deviation, phiMinStdDev)
	cl.scheduleAt(cl.now+time.Duration(limit*float64(time.Second)), p, eventPhiThresholdExceeded, int64(i)|x.timerGeneration<<32)
}
