package heartbeats

import "time"

const (
	// The one-way latencies of a packet. A random time of up to latencyJitter is added.
	sameZoneLatency  = 200 * time.Microsecond
	crossZoneLatency = 600 * time.Microsecond
	latencyJitter    = 200 * time.Microsecond

	// TCP retransmits a lost segment after minRTO, and doubles the timeout after each further loss, up to
	// maxRTO. The values are Linux's TCP_RTO_MIN and TCP_RTO_MAX.
	minRTO = 200 * time.Millisecond
	maxRTO = 120 * time.Second
	// synRTO is the initial retransmission timeout of a SYN packet (RFC 6298).
	synRTO = time.Second
)

// simNetwork decides which packets are lost. It identifies each network location by a number: the nodes come
// first, then etcd, then one location per zone for the clients outside the cluster.
type simNetwork struct {
	nodes, zones        int
	lossRules           []*packetLossRule
	isNodePoweredOff    []bool // indexed by node
	poweredOffNodeCount int
}

// packetLossRule drops a share of the packets between some locations, in one direction.
type packetLossRule struct {
	matchesSource, matchesDestination func(location int) bool
	lossRate                          float64
}

func (n *simNetwork) etcdLocation() int                 { return n.nodes }
func (n *simNetwork) clientLocationInZone(zone int) int { return n.nodes + 1 + zone }

// zoneOf returns the zone of a network location. It returns -1 for etcd, which keeps its quorum when any one
// zone fails.
func (n *simNetwork) zoneOf(location int) int {
	switch {
	case location < n.nodes:
		return location % n.zones
	case location == n.nodes:
		return -1
	}
	return location - n.nodes - 1
}

// isLossless reports whether no packet at all can be lost.
func (n *simNetwork) isLossless() bool { return len(n.lossRules) == 0 && n.poweredOffNodeCount == 0 }

// lossRate returns the share of packets that are lost between two locations.
func (n *simNetwork) lossRate(from, to int) float64 {
	if from == to {
		if from < n.nodes && n.isNodePoweredOff[from] {
			return 1
		}
		return 0
	}
	if n.poweredOffNodeCount > 0 && (from < n.nodes && n.isNodePoweredOff[from] || to < n.nodes && n.isNodePoweredOff[to]) {
		return 1
	}
	pass := 1.0
	for _, r := range n.lossRules {
		if r.matchesSource(from) && r.matchesDestination(to) {
			pass *= 1 - r.lossRate
		}
	}
	return 1 - pass
}

// packetArrives decides whether one packet arrives.
func (cl *simCluster) packetArrives(from, to int) bool {
	if cl.net.isLossless() {
		return true
	}
	switch l := cl.net.lossRate(from, to); l {
	case 0:
		return true
	case 1:
		return false
	default:
		return cl.rnd.Float64() >= l
	}
}

// isPartitioned reports whether all packets between two locations are lost.
func (cl *simCluster) isPartitioned(from, to int) bool {
	return !cl.net.isLossless() && cl.net.lossRate(from, to) == 1
}

// packetLatency returns how long one packet takes.
func (cl *simCluster) packetLatency(from, to int) time.Duration {
	d := crossZoneLatency
	if from == to {
		d = sameZoneLatency / 4
	} else if cl.net.zoneOf(from) == cl.net.zoneOf(to) {
		d = sameZoneLatency
	}
	return d + time.Duration(cl.rnd.Uint64()%uint64(latencyJitter))
}

// tcpMessage is a message on an open TCP connection.
type tcpMessage struct {
	cluster           *simCluster
	from, to          int
	rto               time.Duration
	shouldKeepSending func() bool
	onArrival         func()
}

// sendTCP sends a message by TCP, and calls arrived on delivery. A lost message is retransmitted for as long
// as wanted returns true, or indefinitely if wanted is nil.
func (cl *simCluster) sendTCP(from, to int, wanted func() bool, arrived func()) {
	t := &tcpMessage{cluster: cl, from: from, to: to, rto: minRTO, shouldKeepSending: wanted, onArrival: arrived}
	t.handle(0, 0)
}

func (t *tcpMessage) handle(int, int64) {
	if t.shouldKeepSending != nil && !t.shouldKeepSending() {
		return
	}
	if t.cluster.packetArrives(t.from, t.to) {
		t.cluster.scheduleAfter(t.cluster.packetLatency(t.from, t.to), t.onArrival)
		return
	}
	t.cluster.scheduleAt(t.cluster.now+t.rto, t, 0, 0)
	t.rto = min(2*t.rto, maxRTO)
}
