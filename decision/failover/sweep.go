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
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// sweepInterval is how often the controller renews the order to close the connections to a failed node.
	// Each renewal makes the severers scan for such connections again.
	sweepInterval = time.Second
	// sweepQuietPeriod is how long the severers keep scanning for connections to a failed node after they
	// last found one, because a proxy may still route clients there. maxSweepDuration limits how long one
	// round of scans lasts, including the wait for all severers to report.
	sweepQuietPeriod, maxSweepDuration = 4 * time.Second, 30 * time.Second
	// maxSweepAddresses is the API's limit for the length of each address list in a sweep order.
	maxSweepAddresses = 4096
)

// SevererReport is the last report of one node's severer.
type SevererReport struct {
	Node string
	// IsReporting is true if the severer is connected and has sent a report about the node in question.
	IsReporting bool
	wire.SweepReport
}

// sweepProgress is the leader's in-memory state of closing the connections to a failed node. It isn't
// persisted, so a new leader starts a new round of closing connections.
type sweepProgress struct {
	// Round is the number of the latest round of closing connections. The next six fields describe that
	// round. LastFlowFoundAt is when a severer last found a conntrack entry for the failed node's pods.
	Round            int32
	PodAddresses     []string
	ExemptClusterIPs []string
	Spared           sparedRequests
	StartedAt        time.Time
	LastFlowFoundAt  time.Time
	RoundDone        bool
	// IsBatched is true if the round's order is batched. Batch is the first number of the batch that covers it, or 0.
	IsBatched bool
	Batch     int64
	// AreCountsIncomplete is true if a severer has left out some of its counts, which may be for this node.
	AreCountsIncomplete bool
	// MissedConnectionsMessage explains which connections may still be open after the last finished round.
	MissedConnectionsMessage string
	// SweptPods has an entry for each pod whose connections must be closed. The value becomes true once they
	// have been closed.
	SweptPods map[types.UID]bool
	// SeveredByNode holds the highest number of closed connections and deleted conntrack entries that each
	// node's severer has reported.
	SeveredByNode map[string]v1alpha1.NodeSevered
}

// setPods sets the pods whose connections are to be closed, and keeps the progress of known pods.
func (sp *sweepProgress) setPods(pods []NodePod) {
	swept := make(map[types.UID]bool, len(pods))
	for _, p := range pods {
		if len(p.Addresses) > 0 {
			swept[p.UID] = sp.SweptPods[p.UID]
		}
	}
	sp.SweptPods = swept
}

// runSweep orders the severers on all other nodes to close the connections to the given pods, and renews that order
// until the round is complete. It returns false if there is nothing more to close.
//
// A new round begins if there is more to close than in the last one: a pod address was added, or a cluster IP is no
// longer exempt. A new round also begins if other requests are spared, or the last one was suspended before it was
// complete.
func (s *nodeStep) runSweep(pods []NodePod, spared sparedRequests) bool {
	sweep, status := s.sweep, s.failover.Status.Node
	addresses, after := addressesOf(pods)
	except := truncateAddresses(s.ExemptClusterIPs)
	scopeGrew := !containsAll(sweep.PodAddresses, addresses) || !containsAll(except, sweep.ExemptClusterIPs)
	switch {
	case len(addresses) == 0:
		return false
	case scopeGrew || !spared.equal(sweep.Spared) || !sweep.RoundDone && status.Sweep == nil:
		sweep.Round, sweep.Spared = s.lastSweepRound()+1, spared
		sweep.PodAddresses, sweep.ExemptClusterIPs, sweep.StartedAt, sweep.LastFlowFoundAt, sweep.RoundDone = addresses, except, s.Now, s.Now, false
		sweep.IsBatched, sweep.Batch, status.Sweep = s.FailedNodeCount > MaxUnbatchedNodes, 0, nil
	case !sweep.RoundDone && (s.storedOrder == nil || s.storedOrder.Round != sweep.Round):
		// The order can wait long for its write, and no severer works on it meanwhile.
		sweep.StartedAt, sweep.LastFlowFoundAt = s.Now, s.Now
	case !sweep.RoundDone:
		confirmations := s.confirmations()
		if confirmations.needsMorePasses {
			sweep.LastFlowFoundAt = s.Now
		}
		sweep.AreCountsIncomplete = sweep.AreCountsIncomplete || confirmations.omitsCounts
		gaps, final := s.describeMissedConnections(confirmations)
		sweep.RoundDone = final && s.Now.Sub(sweep.LastFlowFoundAt) >= sweepQuietPeriod || s.Now.Sub(sweep.StartedAt) >= maxSweepDuration
		sweep.MissedConnectionsMessage = gaps
	}
	if sweep.RoundDone {
		for _, p := range pods {
			sweep.SweptPods[p.UID] = !p.SomeClientsCannotMove && !s.sparesRequestsOf(p)
		}
		return false
	}
	s.updateOrder(addresses, max(after, policy.DeadNodeDeadline))
	return true
}

// updateOrder gives or renews the order. RenewBatch renews a batched one, so that is only replaced if it changes.
func (s *nodeStep) updateOrder(addresses []string, fullSilence time.Duration) {
	status, silence := s.failover.Status.Node, min(s.Now.Sub(s.Outage.Since), fullSilence)
	last, order := status.Sweep, &v1alpha1.SweepOrder{
		Round: s.sweep.Round, Addresses: addresses, Except: truncateAddresses(s.ExemptClusterIPs), Services: truncateAddresses(s.ReroutedClusterIPs),
		SparesWaiting: s.sweep.Spared.Waiting, SparesDelivered: s.sweep.Spared.Delivered, SparesDirect: s.sweep.Spared.Direct,
		Frozen: s.Outage.Cause == verdict.OutageFrozen, Batched: s.sweep.IsBatched,
		SilentFor: metav1.Duration{Duration: silence.Truncate(time.Millisecond)}, RenewedAt: cluster.APIMicroTime(s.Now),
	}
	if order.Batched {
		if last == nil || !hasSameTerms(last, order) || silence == fullSilence && last.SilentFor != order.SilentFor {
			status.Sweep = order
		}
		s.requeueAt = timing.Earliest(s.requeueAt, s.Now.Add(sweepInterval))
		return
	}
	if last == nil || s.Now.Sub(last.RenewedAt.Time) >= sweepInterval || !slices.Equal(last.Addresses, addresses) {
		status.Sweep = order
	}
	s.requeueAt = timing.Earliest(s.requeueAt, status.Sweep.RenewedAt.Add(sweepInterval))
}

func truncateAddresses(all []string) []string { return all[:min(len(all), maxSweepAddresses)] }

// lastSweepRound returns the highest round number that has been ordered for closing connections to this node,
// including rounds of previous leaders.
func (s *nodeStep) lastSweepRound() int32 {
	round := s.sweep.Round
	if s.storedOrder != nil && s.storedOrder.Batched { // a severer that finds nothing doesn't report on such an order
		round = max(round, s.storedOrder.Round)
	}
	for _, r := range s.SevererReports {
		if r.FailoverUID == string(s.failover.UID) {
			round = max(round, r.Round)
		}
	}
	return round
}

// addressesOf returns the sorted addresses of the given pods, and their shortest SeverAfter.
func addressesOf(pods []NodePod) (all []string, after time.Duration) {
	for i, p := range pods {
		all = append(all, p.Addresses...)
		if i == 0 || p.SeverAfter < after {
			after = p.SeverAfter
		}
	}
	slices.Sort(all)
	return truncateAddresses(slices.Compact(all)), after
}

// containsAll reports whether a sorted list contains all wanted strings.
func containsAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(w string) bool {
		_, found := slices.BinarySearch(list, w)
		return !found
	})
}

// describeMissedConnections explains which connections to the failed node may still be open, for example
// because a severer hasn't reported. final is true if further waiting wouldn't change the result.
func (s *nodeStep) describeMissedConnections(c *batchConfirmations) (text string, final bool) {
	var unable, answered []string
	var detail string
	current := make([]string, 0, len(s.SevererReports)) // those of c.unconfirmed that have reported on this node
	for _, r := range s.SevererReports {
		if !r.IsReporting || r.FailoverUID != string(s.failover.UID) || r.Round != s.sweep.Round {
			continue
		}
		if _, isUnconfirmed := slices.BinarySearch(c.unconfirmed, r.Node); isUnconfirmed {
			current = append(current, r.Node)
		}
		switch _, isKnownUnable := slices.BinarySearch(c.unable, r.Node); {
		case r.SweepFailureReason != "" && isKnownUnable:
		case r.SweepFailureReason != "":
			unable, detail = append(unable, r.Node), cmp.Or(detail, r.Detail)
		case r.RespondingPodAddresses > 0:
			answered = append(answered, r.Node)
		}
	}
	var sentences []string
	silentCount := len(c.unconfirmed) - len(current)
	switch {
	case silentCount <= 0:
	case s.sweep.IsBatched && s.sweep.Batch == 0:
		sentences = append(sentences, "The severers haven't confirmed the order, because Rollcall's writes to the API server were late.")
	default:
		silent := listFirstOf(firstMissing(c.unconfirmed, current), silentCount)
		sentences = append(sentences, fmt.Sprintf("No severer has reported from %s (Helm values agent.sever.enabled and agent.sever.askKernel).", silent))
	}
	if count := len(unable) + len(c.unable); count > 0 {
		names := listFirstOf(append(unable, c.unable[:min(len(c.unable), maxListedNames)]...), count)
		sentences = append(sentences, fmt.Sprintf("The severer has a problem on %s: %s.", names, truncate(cmp.Or(detail, c.problem), maxEvidenceLength)))
	}
	if len(answered) > 0 {
		sentences = append(sentences, fmt.Sprintf("Some of the pods answer %s, so their connections there stay open.", abbreviateList(answered)))
	}
	return strings.Join(sentences, " "), silentCount+len(answered) == 0
}

// firstMissing returns up to maxListedNames of all that aren't in part. part must be a subsequence of all.
func firstMissing(all, part []string) (missing []string) {
	for i := 0; i < len(all) && len(missing) < maxListedNames; i++ {
		if len(part) > 0 && part[0] == all[i] {
			part = part[1:]
		} else {
			missing = append(missing, all[i])
		}
	}
	return missing
}

// updateSeveredCounts copies the number of connections that each severer has closed into the Failover's
// status. It keeps the highest reported number, because a restarted severer counts from 0 again.
func (s *nodeStep) updateSeveredCounts() {
	sweep, status := s.sweep, &s.failover.Status
	if sweep.SeveredByNode == nil {
		sweep.SeveredByNode = map[string]v1alpha1.NodeSevered{}
		for _, n := range status.Node.Severed {
			sweep.SeveredByNode[n.Node] = n
		}
	}
	for _, r := range s.SevererReports {
		previous := sweep.SeveredByNode[r.Node]
		if r.FailoverUID != string(s.failover.UID) || r.ClosedConnections <= previous.Connections && r.DeletedConntrackEntries <= previous.Flows {
			continue
		}
		if r.DeletedConntrackEntries > previous.Flows {
			sweep.LastFlowFoundAt = s.Now
		}
		sweep.SeveredByNode[r.Node] = v1alpha1.NodeSevered{Node: r.Node, Connections: max(previous.Connections, r.ClosedConnections), Flows: max(previous.Flows, r.DeletedConntrackEntries)}
	}
	var all []v1alpha1.NodeSevered
	var connections int32
	for _, n := range sweep.SeveredByNode {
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

// NodeSweepStatus describes how far the Failover of a failed node has got with closing the connections to one
// pod on that node.
type NodeSweepStatus struct {
	// NodeFailoverName is the node's Failover, as "namespace/name". It is empty if no such Failover closes the pod's
	// connections.
	NodeFailoverName string
	// Done is true once the severers have finished closing connections. MissedConnectionsMessage explains
	// which connections may still be open.
	Done                     bool
	MissedConnectionsMessage string
}

// NodeSweeps returns how far the Failovers of failed nodes have got with closing the connections to each of their pods.
func (t *Tracker) NodeSweeps(nodeFailovers []*v1alpha1.Failover) map[types.UID]NodeSweepStatus {
	byPod := map[types.UID]NodeSweepStatus{}
	for _, fo := range nodeFailovers {
		if IsNodeBackInService(fo) {
			continue
		}
		key := cluster.KeyOf(fo)
		name, sweep := key.String(), &t.entries[key].runState.sweep
		for pod, done := range sweep.SweptPods {
			if !byPod[pod].Done {
				byPod[pod] = NodeSweepStatus{NodeFailoverName: name, Done: done, MissedConnectionsMessage: sweep.MissedConnectionsMessage}
			}
		}
	}
	return byPod
}
