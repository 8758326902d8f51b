package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// sweepEvery is how often the order is renewed, and so how often the severers sweep.
	sweepEvery = time.Second
	// A round lasts for sweepQuiet after a severer last found a new flow, because a proxy may still route
	// clients to the pods. It also waits for all severers, but no longer than sweepAtMost.
	sweepQuiet, sweepAtMost = 4 * time.Second, 30 * time.Second
	// maxSwept is the API's limit for the lists of an order.
	maxSwept = 4096
)

// SevererReport is the last report of one node's severer.
type SevererReport struct {
	Node string `snapshot:"Node"`
	// Reports is false if the severer isn't connected, or has sent no such report.
	Reports          bool `snapshot:"Reports"`
	wire.SweepReport `snapshot:"Sweep"`
}

// sweepMemory is what a leader remembers of the sweeps of a node's Failover. The next leader begins another round.
type sweepMemory struct {
	// Round is the number of the last round, which is about Addresses and Except. It began at Began, and a
	// severer last found a flow at Found. Done tells that it has ended.
	Round     int32     `snapshot:"Round"`
	Addresses []string  `snapshot:"Addresses"`
	Except    []string  `snapshot:"Except"`
	Began     time.Time `snapshot:"Began"`
	Found     time.Time `snapshot:"Found"`
	Done      bool      `snapshot:"Done"`
	// Gaps says which connections the last finished round may have missed.
	Gaps string `snapshot:"Gaps"`
	// Swept has the pods whose connections are to be closed. The value is true once a round has done that.
	Swept map[types.UID]bool `snapshot:"Swept"`
	// Severed has the highest counts that each severer has reported, by node.
	Severed map[string]v1alpha1.NodeSevered `snapshot:"Severed"`
}

// cover notes the pods whose connections are to be closed.
func (m *sweepMemory) cover(pods []NodePod) {
	swept := make(map[types.UID]bool, len(pods))
	for _, p := range pods {
		if len(p.Addresses) > 0 {
			swept[p.UID] = m.Swept[p.UID]
		}
	}
	m.Swept = swept
}

// runSweep has the connections of some pods closed. It returns false if no round is needed any more.
func (s *nodeStep) runSweep(pods []NodePod) bool {
	m, status := s.sweep, s.fo.Status.Node
	addresses, after := addressesOf(pods)
	except := s.Except[:min(len(s.Except), maxSwept)]
	grown := !containsAll(m.Addresses, addresses) || !containsAll(except, m.Except)
	switch {
	case len(addresses) == 0:
		return false
	case grown || !m.Done && status.Sweep == nil:
		m.Round = s.lastRound() + 1
		m.Addresses, m.Except, m.Began, m.Found, m.Done = addresses, except, s.Now, s.Now, false
		status.Sweep = nil
	case !m.Done:
		gaps, final := s.gaps()
		m.Done = final && s.Now.Sub(m.Found) >= sweepQuiet || s.Now.Sub(m.Began) >= sweepAtMost
		m.Gaps = gaps
	}
	if m.Done {
		for _, p := range pods {
			m.Swept[p.UID] = !p.PartlyStuck
		}
		return false
	}
	if last := status.Sweep; last == nil || s.Now.Sub(last.RenewedAt.Time) >= sweepEvery || !slices.Equal(last.Addresses, addresses) {
		silence := min(s.Now.Sub(s.Outage.Since), max(after, verdict.DefaultExpectedPause))
		status.Sweep = &v1alpha1.SweepOrder{
			Round: m.Round, Addresses: addresses, Except: except, Frozen: s.Outage.Cause == verdict.OutageFrozen,
			SilentFor: metav1.Duration{Duration: silence.Truncate(time.Millisecond)}, RenewedAt: cluster.APIMicroTime(s.Now),
		}
	}
	s.next = timing.Earliest(s.next, status.Sweep.RenewedAt.Add(sweepEvery))
	return true
}

// lastRound returns the highest round so far, also of earlier leaders.
func (s *nodeStep) lastRound() int32 {
	round := s.sweep.Round
	for _, r := range s.Severers {
		if r.FailoverUID == string(s.fo.UID) {
			round = max(round, r.Round)
		}
	}
	return round
}

// addressesOf returns the sorted addresses of some pods, and their shortest time After.
func addressesOf(pods []NodePod) (all []string, after time.Duration) {
	for i, p := range pods {
		if all = append(all, p.Addresses...); i == 0 || p.After < after {
			after = p.After
		}
	}
	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), maxSwept)], after
}

// containsAll tells whether a sorted list has all wanted texts.
func containsAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(w string) bool {
		_, found := slices.BinarySearch(list, w)
		return !found
	})
}

// gaps says which connections the present round may have missed. final is false if waiting could help.
func (s *nodeStep) gaps() (text string, final bool) {
	var silent, unable, answered []string
	var detail string
	for _, r := range s.Severers {
		switch {
		case !r.Reports || r.FailoverUID != string(s.fo.UID) || r.Round != s.sweep.Round:
			silent = append(silent, r.Node)
		case r.Problem != "":
			unable, detail = append(unable, r.Node), cmp.Or(detail, r.Detail)
		case r.AnsweringAddresses > 0:
			answered = append(answered, r.Node)
		}
	}
	var sentences []string
	if len(silent) > 0 {
		sentences = append(sentences, fmt.Sprintf("No severer has reported from %s (Helm values agent.sever.enabled and agent.sever.askKernel).", some(silent)))
	}
	if len(unable) > 0 {
		sentences = append(sentences, fmt.Sprintf("The severer has a problem on %s: %s.", some(unable), shorten(detail, maxEvidence)))
	}
	if len(answered) > 0 {
		sentences = append(sentences, fmt.Sprintf("Some of the pods answer %s, so their connections there stay open.", some(answered)))
	}
	return strings.Join(sentences, " "), len(silent)+len(answered) == 0
}

// countSevered copies the counts of the severers into the status. A severer that restarts counts from 0 again.
func (s *nodeStep) countSevered() {
	m, status := s.sweep, &s.fo.Status
	if m.Severed == nil {
		m.Severed = map[string]v1alpha1.NodeSevered{}
		for _, n := range status.Node.Severed {
			m.Severed[n.Node] = n
		}
	}
	for _, r := range s.Severers {
		was := m.Severed[r.Node]
		if r.FailoverUID != string(s.fo.UID) || r.ClosedConnections <= was.Connections && r.DeletedFlows <= was.Flows {
			continue
		}
		if r.DeletedFlows > was.Flows {
			m.Found = s.Now
		}
		m.Severed[r.Node] = v1alpha1.NodeSevered{Node: r.Node, Connections: max(was.Connections, r.ClosedConnections), Flows: max(was.Flows, r.DeletedFlows)}
	}
	var all []v1alpha1.NodeSevered
	var connections int32
	for _, n := range m.Severed {
		all, connections = append(all, n), connections+n.Connections
	}
	slices.SortFunc(all, func(a, b v1alpha1.NodeSevered) int {
		return cmp.Or(cmp.Compare(b.Connections, a.Connections), cmp.Compare(a.Node, b.Node))
	})
	if connections > 0 && status.FirstMovedAt == nil {
		status.FirstMovedAt = new(cluster.APIMicroTime(s.Now))
	}
	status.Moved = max(status.Moved, connections)
	status.MovedBy.Severed, status.Node.Severed = status.Moved, all[:min(len(all), v1alpha1.MaxSeveredNodes)]
}

// NodeSweep says what the Failover of a pod's node does about the pod's connections.
type NodeSweep struct {
	// Failover is its name, "namespace/name". Empty: no such Failover closes them.
	Failover string
	// Done tells that the severers have finished. Gaps says which connections they may have missed.
	Done bool
	Gaps string
}

// SweepOf returns what this leader knows about the sweep of a pod. nodes are the Failovers of nodes.
func (f *Failovers) SweepOf(nodes []*v1alpha1.Failover, pod types.UID) (s NodeSweep) {
	for _, fo := range nodes {
		m := &f.all[cluster.KeyOf(fo)].life.sweep
		if done, covered := m.Swept[pod]; covered && !Returned(fo) && !s.Done {
			s = NodeSweep{Failover: cluster.KeyOf(fo).String(), Done: done, Gaps: m.Gaps}
		}
	}
	return s
}
