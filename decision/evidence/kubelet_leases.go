package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// maxLeaseReadAge is how long after its last read a kubelet's Lease is still used as evidence.
	maxLeaseReadAge = 15 * time.Second
	// defaultLeaseDuration applies to a Lease without spec.leaseDurationSeconds.
	defaultLeaseDuration = 40 * time.Second
)

// KubeletLease is the Lease of a node's kubelet. Kubelets renew it every 10 s.
type KubeletLease struct {
	Node string `json:"node"`
	// RenewTime is spec.renewTime, by the kubelet's clock. It is only compared with earlier values of
	// this Lease.
	RenewTime time.Time `json:"renewed"`
	// Duration is spec.leaseDurationSeconds. Zero means 40 s.
	Duration time.Duration `json:"duration"`
	// ReadStartedAt is when the controller began to read the Lease.
	ReadStartedAt time.Time `json:"began"`
}

// leaseHistory tracks the renewals of one kubelet's Lease across repeated reads.
type leaseHistory struct {
	lastRead KubeletLease
	// watchedSince is when the controller began to poll the Lease. It is reset if two reads are more than
	// maxLeaseReadAge apart.
	watchedSince time.Time
	// renewalLowerBound is the earliest time at which the kubelet's last renewal can have happened.
	// renewalNoticedAt is the start of the read that first showed that renewal. Both are zero if no renewal
	// was seen.
	renewalLowerBound time.Time
	renewalNoticedAt  time.Time
}

// UpdateKubeletLease stores a freshly read Lease. It reports whether the kubelet has renewed the Lease since
// the previous read.
func (c *Cache) UpdateKubeletLease(l KubeletLease) (renewed bool) {
	k, known := c.kubeletLeases[l.Node]
	if !known || l.ReadStartedAt.Sub(k.lastRead.ReadStartedAt) > maxLeaseReadAge {
		k = leaseHistory{lastRead: l, watchedSince: l.ReadStartedAt}
	}
	renewed = !k.lastRead.RenewTime.Equal(l.RenewTime)
	if renewed {
		k.renewalLowerBound, k.renewalNoticedAt = k.lastRead.ReadStartedAt, l.ReadStartedAt
	}
	k.lastRead = l
	c.kubeletLeases[l.Node] = k
	return renewed
}

// KubeletReport reports a node as alive if its kubelet renews its Lease, and as gone if the Lease has
// expired. The second result is false if neither is known.
func (c *Cache) KubeletReport(now time.Time, node string) (verdict.NodeReport, bool) {
	k, known := c.kubeletLeases[node]
	if !known || now.Sub(k.lastRead.ReadStartedAt) > maxLeaseReadAge {
		return verdict.NodeReport{}, false
	}
	w := verdict.NodeReport{Reporter: verdict.Observer{Name: verdict.KubeletSource}, ReporterOnline: true, ReporterHealthy: true}
	duration := k.lastRead.Duration
	if duration <= 0 {
		duration = defaultLeaseDuration
	}
	switch last := timing.Latest(k.watchedSince, k.renewalNoticedAt); {
	case now.Sub(last) >= duration:
		w.State, w.FirstSeenAt = verdict.SignalGone, last.Add(duration)
	case !k.renewalLowerBound.IsZero():
		w.State, w.FirstSeenAt = verdict.SignalAlive, k.renewalLowerBound
	default:
		return w, false
	}
	return w, true
}

// LastKubeletLeaseRenewal returns the earliest time at which a node's kubelet can have last renewed its
// Lease, and how long the controller has polled the Lease without seeing a renewal. Both results are zero if
// they are unknown.
func (c *Cache) LastKubeletLeaseRenewal(now time.Time, node string) (renewedAfter time.Time, silentFor time.Duration) {
	k, known := c.kubeletLeases[node]
	if !known || now.Sub(k.lastRead.ReadStartedAt) > maxLeaseReadAge {
		return time.Time{}, 0
	}
	return k.renewalLowerBound, k.lastRead.ReadStartedAt.Sub(timing.Latest(k.watchedSince, k.renewalNoticedAt))
}
