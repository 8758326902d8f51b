package evidence

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// leaseStale is how long a Lease counts after it was last read.
	leaseStale = 15 * time.Second
	// leaseLasts is the duration of a Lease that doesn't name one.
	leaseLasts = 40 * time.Second
)

// Lease is the Lease of a node's kubelet. Kubelets renew it every 10 s.
type Lease struct {
	Node string `json:"node"`
	// Renewed is spec.renewTime, by the kubelet's clock. It is only compared with earlier values of
	// this Lease.
	Renewed time.Time `json:"renewed"`
	// Duration is spec.leaseDurationSeconds. Zero means 40 s.
	Duration time.Duration `json:"duration"`
	// Began is when the controller began to read the Lease.
	Began time.Time `json:"began"`
}

// kubelet is what repeated reads of one Lease have shown.
type kubelet struct {
	last Lease `snapshot:"last"`
	// since is when the controller began to read the Lease without a long break.
	since time.Time `snapshot:"since"`
	// The kubelet has renewed the Lease after the time renewed. noticed is when the read began that
	// showed this renewal. Both are zero if no renewal was seen.
	renewed time.Time `snapshot:"renewed"`
	noticed time.Time `snapshot:"noticed"`
}

// UpdateLease applies a read of a Lease. It tells whether the kubelet has renewed the Lease
// since the read before.
func (b *Book) UpdateLease(l Lease) (renewed bool) {
	k, known := b.kubelets[l.Node]
	if !known || l.Began.Sub(k.last.Began) > leaseStale {
		k = kubelet{last: l, since: l.Began}
	}
	if renewed = !k.last.Renewed.Equal(l.Renewed); renewed {
		k.renewed, k.noticed = k.last.Began, l.Began
	}
	k.last = l
	b.kubelets[l.Node] = k
	return renewed
}

// Kubelet returns what the Lease of a node's kubelet says about the node. It returns false if that
// isn't known.
func (b *Book) Kubelet(now time.Time, node string) (verdict.NodeReport, bool) {
	k, known := b.kubelets[node]
	if !known || now.Sub(k.last.Began) > leaseStale {
		return verdict.NodeReport{}, false
	}
	w := verdict.NodeReport{Reporter: verdict.Observer{Name: verdict.KubeletSource}, Online: true, Healthy: true}
	lasts := k.last.Duration
	if lasts <= 0 {
		lasts = leaseLasts
	}
	switch last := timing.Latest(k.since, k.noticed); {
	case now.Sub(last) >= lasts:
		w.State, w.FirstSeenAt = verdict.SignalGone, last.Add(lasts)
	case !k.renewed.IsZero():
		w.State, w.FirstSeenAt = verdict.SignalAlive, k.renewed
	default:
		return w, false
	}
	return w, true
}

// KubeletRenewal returns a time after which a node's kubelet has renewed its Lease, and for how long reads have
// shown no renewal since. Both are zero if that isn't known.
func (b *Book) KubeletRenewal(now time.Time, node string) (renewed time.Time, silent time.Duration) {
	k, known := b.kubelets[node]
	if !known || now.Sub(k.last.Began) > leaseStale {
		return time.Time{}, 0
	}
	return k.renewed, k.last.Began.Sub(timing.Latest(k.since, k.noticed))
}
