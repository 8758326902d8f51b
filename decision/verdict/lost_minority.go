package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// If many nodes fail at once, the brake of the nodes stops failover, because Rollcall itself may be cut off. Two
// facts together rule that out: Rollcall reaches most nodes, and the kubelets of the failed nodes don't renew their
// Leases either. The failed nodes are then a lost minority, as when one of three zones loses power.
//
// Rollcall then moves the clients of those nodes. It still adds no taint, because the effect of a wrong taint can't be
// undone.

// NodeLoss counts the nodes of a cluster, to find out whether it has lost a minority.
type NodeLoss struct {
	total, alive int
	// off counts the proven Dead nodes whose kubelet has stopped renewing its Lease. doubtful counts the other proven
	// Dead nodes, which may only be cut off from Rollcall.
	off, doubtful int
}

// Add adds a node. kubeletSilentFor is as in OutageEvidence.
func (l *NodeLoss) Add(v Verdict, kubeletSilentFor time.Duration) {
	switch {
	case v.State == Left:
		return
	case v.State == Alive:
		l.alive++
	case v.State != Dead || !v.FailureProven:
	case kubeletSilentFor >= policy.KubeletSilence:
		l.off++
	default:
		l.doubtful++
	}
	l.total++
}

// IsInDoubt reports whether a Dead node may only be cut off. IsMinority is then false, whatever the other nodes show.
func (l *NodeLoss) IsInDoubt() bool { return l.doubtful > 0 }

// IsMinority reports whether the brake of the nodes stops failover only because of a lost minority. wasMinority is the
// previous result. It keeps the result true while the lost nodes return, and fewer than two are still off.
func (l *NodeLoss) IsMinority(nodes Brake, wasMinority bool) bool {
	return nodes.Reason == BrakeTooManyLost && 2*l.alive > l.total && !l.IsInDoubt() && (l.off > 1 || wasMinority)
}
