package verdict

import "time"

// If many nodes fail at once, the brake of the nodes holds, because Rollcall may be the one that is cut off. Two
// facts rule that out: Rollcall reaches most nodes, and the API server doesn't hear from the others either. A zone
// of three without power is such a lost minority.
//
// Rollcall then moves the clients of those nodes. It still adds no taint, because a wrong one can't be undone.

// NodeLoss counts the nodes of a cluster, to find out whether it has lost a minority.
type NodeLoss struct {
	total, alive int
	// off counts the Dead nodes with a silent kubelet. doubtful counts those that may only be cut off.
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
	case kubeletSilentFor >= kubeletRenewTimeout:
		l.off++
	default:
		l.doubtful++
	}
	l.total++
}

// IsMinority reports whether the brake of the nodes holds only because of a lost minority. wasMinority is the last
// result, which lasts while these nodes return.
func (l *NodeLoss) IsMinority(nodes Brake, wasMinority bool) bool {
	return nodes.Reason == BrakeTooManyLost && 2*l.alive > l.total && l.doubtful == 0 && (l.off > 1 || wasMinority)
}
