package sim

import (
	"math"
	"time"
)

// memberlistModel models hashicorp/memberlist with its LAN defaults. Each member probes another member every
// second: directly, then through three others, then by TCP. A member that doesn't answer is suspected. Unless
// it refutes the suspicion, it is declared dead after 4 to 24 s, or later in large clusters. The timeout is
// shorter if several members suspect it. Gossip messages are modelled only as a delay.
type memberlistModel struct {
	cluster      *simCluster
	memberKind   faultTargetKind
	members      []*simProcess
	healthScores []int // indexed by member
	suspicions   []memberSuspicion
}

// memberSuspicion is the state of one member, as the other members see it.
type memberSuspicion struct {
	suspected   bool
	dead        bool
	startedAt   time.Duration
	suspectedBy map[int]bool
	version     int64 // changes with the other fields, so that earlier deadlines can be ignored
}

// These are the events of a member. The member's index is in the low 32 bits of the argument.
const (
	eventMemberProbe            = iota
	eventMemberSuspicionTimeout // the high bits of the argument are memberSuspicion.version
	eventMemberRefuteSuspicion
)

// memberlistDetector runs two memberlist clusters: one of the servers and one of the nodes.
type memberlistDetector []*memberlistModel

func newMemberlistDetector(cl *simCluster) memberlistDetector {
	servers, nodes := &memberlistModel{cluster: cl, memberKind: kindServer}, &memberlistModel{cluster: cl, memberKind: kindNode}
	for _, s := range cl.servers {
		servers.members = append(servers.members, &s.simProcess)
	}
	for _, a := range cl.agents {
		nodes.members = append(nodes.members, &a.simProcess)
	}
	return memberlistDetector{servers, nodes}
}

func (p memberlistDetector) name() string { return baselineMemberlist }

func (p memberlistDetector) start() {
	for _, m := range p {
		m.healthScores, m.suspicions = make([]int, len(m.members)), make([]memberSuspicion, len(m.members))
		for i := range m.members {
			m.cluster.scheduleAt(time.Duration(m.cluster.rnd.Int64N(int64(time.Second))), m, eventMemberProbe, int64(i))
		}
	}
}

func (m *memberlistModel) handle(kind int, arg int64) {
	i := int(arg & 0xffffffff)
	x := &m.suspicions[i]
	switch kind {
	case eventMemberProbe:
		m.probe(i)
	case eventMemberSuspicionTimeout:
		if x.suspected && arg>>32 == x.version {
			x.suspected, x.dead = false, true
			m.cluster.checker.noteVerdict(baselineMemberlist, m.memberKind, i, true)
			m.scheduleRefutation(i)
		}
	case eventMemberRefuteSuspicion:
		if !x.suspected && !x.dead {
			return
		}
		if !m.members[i].isRunning() || !m.reachesAnyMember(i) {
			m.scheduleRefutation(i)
			return
		}
		x.suspected, x.dead = false, false
		x.version++
		m.cluster.checker.noteVerdict(baselineMemberlist, m.memberKind, i, false)
		m.worsenHealthScore(i, 1)
	}
}

// worsenHealthScore raises the memberlist health score of member i, where 0 is healthy. A member with a
// higher score probes less often.
func (m *memberlistModel) worsenHealthScore(i, by int) {
	m.healthScores[i] = min(7, m.healthScores[i]+by)
}
func (m *memberlistModel) improveHealthScore(i int) { m.healthScores[i] = max(0, m.healthScores[i]-1) }

// reachesAnyMember reports whether member i can reach at least one of a few other members.
func (m *memberlistModel) reachesAnyMember(i int) bool {
	for range 6 {
		if o := m.cluster.rnd.IntN(len(m.members)); o != i && m.canReach(o, i) {
			return true
		}
	}
	return false
}

func (m *memberlistModel) canReach(from, to int) bool {
	a, b := m.members[from], m.members[to]
	return a.isRunning() && b.isRunning() && m.cluster.packetArrives(a.networkLocation, b.networkLocation) && m.cluster.packetArrives(b.networkLocation, a.networkLocation)
}

// gossipDelay returns how long a message takes to reach a member. Every 200 ms, each member sends it to three
// others.
func (m *memberlistModel) gossipDelay() time.Duration {
	rounds := math.Ceil(math.Log(float64(len(m.members)+1))/math.Log(4)) + 1
	return time.Duration(rounds * m.cluster.rnd.Float64() * float64(200*time.Millisecond))
}

// scheduleRefutation lets a member announce that it is alive, as soon as the suspicion has reached it.
func (m *memberlistModel) scheduleRefutation(i int) {
	m.cluster.scheduleAt(m.cluster.now+m.gossipDelay()+50*time.Millisecond, m, eventMemberRefuteSuspicion, int64(i))
}

func (m *memberlistModel) probe(i int) {
	cl, n := m.cluster, len(m.members)
	interval := time.Second * time.Duration(m.healthScores[i]+1)
	cl.scheduleAt(cl.now+interval, m, eventMemberProbe, int64(i))
	if n < 2 || !m.members[i].isRunning() {
		return
	}
	to := cl.rnd.IntN(n - 1)
	if to >= i {
		to++
	}
	if m.suspicions[to].dead {
		return
	}
	if m.canReach(i, to) {
		m.improveHealthScore(i)
		return
	}
	asked, answered := 0, 0
	for range min(3, n-2) {
		h := cl.rnd.IntN(n)
		if h == i || h == to {
			continue
		}
		asked++
		if m.canReach(i, h) {
			answered++
			if m.canReach(h, to) {
				m.improveHealthScore(i)
				return
			}
		}
	}
	if m.canReach(i, to) { // memberlist also tries TCP
		m.improveHealthScore(i)
		return
	}
	if asked > 0 {
		m.worsenHealthScore(i, asked-answered)
	} else {
		m.worsenHealthScore(i, 1)
	}
	cl.scheduleAfter(interval, func() { m.suspect(to, i) })
}

// suspect records that member i didn't answer a probe, and starts or shortens the timeout for declaring i
// dead. by is the index of the member that sent the probe.
func (m *memberlistModel) suspect(i, by int) {
	x := &m.suspicions[i]
	if x.dead {
		return
	}
	if !x.suspected {
		*x = memberSuspicion{suspected: true, startedAt: m.cluster.now, suspectedBy: map[int]bool{}, version: x.version + 1}
		m.scheduleRefutation(i)
	}
	x.suspectedBy[by] = true
	n := len(m.members)
	least := time.Duration(4 * max(1, math.Log10(float64(n))) * float64(time.Second))
	timeout := least
	if n >= 4 { // two other members can confirm the suspicion
		most := 6 * least
		share := math.Log(float64(min(len(x.suspectedBy)-1, 2))+1) / math.Log(3)
		timeout = max(least, most-time.Duration(share*float64(most-least)))
	}
	x.version++
	m.cluster.scheduleAt(x.startedAt+timeout, m, eventMemberSuspicionTimeout, int64(i)|x.version<<32)
}
