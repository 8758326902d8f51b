package policy

import (
	"math"
	"time"
)

// A stall may be short, or a hang. The two look the same until the stall ends, so Rollcall doesn't guess.
// Every action that can make a request fail, such as closing a connection, waits for a deadline that the user knows.
const (
	// DefaultDeadline is the default of failover.sever.after.
	DefaultDeadline = 30 * time.Second
	// DefaultRunningLimit is how long a GET or a HEAD may run in a stall, without failover.sever.runningRequestsAfter.
	DefaultRunningLimit = time.Minute
	// MeasurementError is the margin for errors in the measured length of a stall.
	MeasurementError = 400 * time.Millisecond
)

// ResetTrackingTime is how long a node's kernel tracks a connection that its application has reset
// (nf_conntrack_tcp_timeout_close). Meanwhile, a new connection from the same client port reaches the same pod, even if
// the Service no longer routes to it.
const ResetTrackingTime = 10 * time.Second

// The defaults of nodes.failover.severAfter. A node that answers nothing at all rarely comes back soon.
const (
	// DeadNodeDeadline and frozenNodeDeadline apply to pods with a Presence in mode Automatic. The kernel of a frozen
	// node still answers, but its processes don't run.
	DeadNodeDeadline   = 4 * time.Second
	frozenNodeDeadline = 8 * time.Second
	// unwatchedNodeDeadline applies to all other pods.
	unwatchedNodeDeadline = KubeletSilence
)

// NodeDeadline returns how long a node may be silent before the idle connections to a pod close. isAutomatic is true if
// the pod has a Presence in mode Automatic.
func NodeDeadline(isAutomatic, isNodeFrozen bool) time.Duration {
	switch {
	case !isAutomatic:
		return unwatchedNodeDeadline
	case isNodeFrozen:
		return frozenNodeDeadline
	}
	return DeadNodeDeadline
}

// KubeletSilence is how long a kubelet must miss its Lease to count as stopped. Kubelets renew it every 10 s. Until
// then, a node that is only cut off looks like a dead one.
const KubeletSilence = 12 * time.Second

// Never is a deadline that doesn't pass.
const Never = time.Duration(math.MaxInt64)

// RequestDeadlines say how long a node may be silent before a connection closes on which a client waits.
type RequestDeadlines struct {
	// Undelivered applies if the node hasn't acknowledged the request. A reset then discards it on the client's node.
	Undelivered time.Duration
	// Delivered applies to the other requests, which the pod could still run after a reset.
	Delivered time.Duration
}

// OnFailedNode returns the deadlines for the requests to a pod of a failed node. If the node is known to run, they are
// those of a hung pod. No other node can see which request is a GET.
func (l Limits) OnFailedNode(isKnownToRun bool) RequestDeadlines {
	d := RequestDeadlines{Undelivered: l.Deadline, Delivered: Never}
	if l.ResetsWrites {
		d.Delivered = l.limitForReadRequest()
	}
	if !isKnownToRun {
		d.Undelivered, d.Delivered = min(d.Undelivered, KubeletSilence), min(d.Delivered, KubeletSilence)
	}
	return d
}

// Limits say how long a pod, or one of its processes, may stall before it loses connections.
type Limits struct {
	// Deadline applies to all connections.
	Deadline time.Duration
	// Running is a second limit for a connection with a request that the application has read. The stall must have lasted
	// for both Deadline and Running before such a connection closes.
	Running time.Duration
	// ResetsWrites is true if Running applies to all requests. Otherwise it applies only to a GET or a HEAD.
	ResetsWrites bool
}

// limitForReadRequest returns how long a stall must last before Rollcall may fail a request that the application has read.
func (l Limits) limitForReadRequest() time.Duration { return max(l.Deadline, l.Running) }

// FailedPod is what the controller knows about a pod that has failed. Its methods say when Rollcall may take an action
// that can make a request fail.
type FailedPod struct {
	Limits
	FailedAt time.Time
	// StalledSince is zero while the pod answers, even late or with errors.
	StalledSince     time.Time
	MetricsShowStall bool
}

// TimeToRecover returns the time until the deadline.
func (p FailedPod) TimeToRecover(now time.Time) time.Duration {
	return p.StalledSince.Add(p.Deadline + MeasurementError).Sub(now)
}

// MayLoseConns reports whether the pod has stalled until its deadline.
func (p FailedPod) MayLoseConns(now time.Time) bool {
	return !p.StalledSince.IsZero() && p.TimeToRecover(now) <= 0
}

// LosesAllConns reports whether the severer closes all connections without asking Stall.FateOf. FateOf would spare a
// pod that still sends data. But if the pod's own metrics show that it finishes no work, that data means nothing.
func (p FailedPod) LosesAllConns(now time.Time) bool {
	return p.ResetsWrites && p.MetricsShowStall && p.MayLoseConns(now) && now.Sub(p.StalledSince) >= p.limitForReadRequest()
}

// LosesSessionsAt returns when the pod may leave its Services if clients are bound to it. Leaving waits for the
// deadline, because these clients then go to other pods for good. Those pods lack the clients' sessions.
func (p FailedPod) LosesSessionsAt() time.Time {
	if p.StalledSince.IsZero() {
		return p.FailedAt.Add(p.Deadline)
	}
	return p.StalledSince.Add(p.Deadline + MeasurementError)
}
