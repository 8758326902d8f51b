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
	processes       []phiHistory
}

// phiHistory is one process, and the times between its last heartbeats in seconds.
type phiHistory struct {
	key               subjectKey
	process           *simProcess
	lastArrivalAt     time.Duration
	intervals         []float64
	oldestIndex       int // index of the oldest element of intervals
	intervalSum       float64
	intervalSquareSum float64
	alarmVersion      int64 // changes with each heartbeat, so that earlier alarms can be ignored
}

const (
	phiHeartbeatInterval = time.Second
	phiWindowSize        = 1000
	phiMinStdDev         = 0.1
	// phiThresholdStdDevs is the distance from the mean, in standard deviations, that a normal distribution exceeds
	// with a probability of 10^-8.
	phiThresholdStdDevs = 5.612
)

// These are the events of a process. The process's index is in the low 32 bits of the argument.
const (
	eventPhiSend = iota
	eventPhiArrive
	eventPhiAlarm // the high bits of the argument are phiHistory.alarmVersion
)

func (p *phiDetector) name() string { return baselinePhi }

func (p *phiDetector) start() {
	for i, s := range p.cluster.servers {
		p.processes = append(p.processes, phiHistory{key: subjectKey{kindServer, i}, process: &s.simProcess})
	}
	for i, a := range p.cluster.agents {
		p.processes = append(p.processes, phiHistory{key: subjectKey{kindNode, i}, process: &a.simProcess})
	}
	for i := range p.processes {
		p.cluster.scheduleAt(time.Duration(p.cluster.rnd.Int64N(int64(phiHeartbeatInterval))), p, eventPhiSend, int64(i))
	}
}

func (p *phiDetector) handle(kind int, arg int64) {
	i := int(arg & 0xffffffff)
	x, cl := &p.processes[i], p.cluster
	switch kind {
	case eventPhiSend:
		cl.scheduleAt(max(cl.now+phiHeartbeatInterval, x.process.pausedUntil), p, eventPhiSend, arg)
		if x.process.isRunning() && cl.packetArrives(x.process.location, p.monitorLocation) {
			cl.scheduleAt(cl.now+cl.packetLatency(x.process.location, p.monitorLocation), p, eventPhiArrive, arg)
		}
	case eventPhiArrive:
		p.handleHeartbeat(x, i)
	case eventPhiAlarm:
		if arg>>32 == x.alarmVersion {
			cl.checker.noteVerdict(baselinePhi, x.key.kind, x.key.subject, true)
		}
	}
}

// handleHeartbeat receives a heartbeat, and sets the alarm for the next one.
func (p *phiDetector) handleHeartbeat(x *phiHistory, i int) {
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
	cl.checker.noteVerdict(baselinePhi, x.key.kind, x.key.subject, false)
	mean, deviation := phiHeartbeatInterval.Seconds(), phiHeartbeatInterval.Seconds()/4
	if n := float64(len(x.intervals)); n > 0 {
		mean = x.intervalSum / n
		deviation = math.Sqrt(max(0, x.intervalSquareSum/n-mean*mean))
	}
	x.alarmVersion++
	limit := mean + phiThresholdStdDevs*max(deviation, phiMinStdDev)
	cl.scheduleAt(cl.now+time.Duration(limit*float64(time.Second)), p, eventPhiAlarm, int64(i)|x.alarmVersion<<32)
}
