package core

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Input is one thing that has happened.
type Input interface {
	// apply changes the Core, and tells how soon it should decide.
	apply(c *Core, now time.Time) wake
}

// wake says how soon to decide after an input.
type wake int

const (
	// later means that no decision depends on the input, so it can wait for the next regular
	// decision.
	later wake = iota
	// soon means that the core decides once the gap since the last decision has passed.
	soon
	// atOnce means that the core decides immediately, because the next step for clients depends on
	// the input.
	atOnce
)

// Take applies an input that arrived now. It may bring Due forward.
func (c *Core) Take(now time.Time, in Input) {
	switch in.apply(c, now) {
	case atOnce:
		c.due = now
	case soon:
		c.due = timing.Earliest(c.due, c.decided.Add(c.gap()))
	case later:
	}
}

// StoreUpdate is a change of one kind of records in etcd.
type StoreUpdate[K comparable, V any] record.WatchUpdate[K, V]

// The kinds of StoreUpdate that the core reads.
type (
	Servers      = StoreUpdate[string, record.Server]
	Observations = StoreUpdate[record.ObservationKey, record.Observation]
	Suspicions   = StoreUpdate[record.SuspicionKey, record.Suspicion]
	Beats        = StoreUpdate[record.SessionKey, record.Session]
	Directives   = StoreUpdate[string, record.Directive]
	Pause        = StoreUpdate[string, record.FailoverPause]
	Assignments  = StoreUpdate[string, record.FallbackAssignment]
	Due          = StoreUpdate[string, record.PendingFailback]
	Penalties    = StoreUpdate[string, record.FlapPenalty]
)

// Rewound says that etcd has lost data.
type Rewound struct{}

// Object is a Kubernetes object that was created, changed or deleted. One of the pointers is set.
type Object struct {
	Presence  *v1alpha1.Presence `json:"Presence,omitempty"`
	Failover  *v1alpha1.Failover `json:"Failover,omitempty"`
	Node      *corev1.Node       `json:"Node,omitempty"`
	Pod       *corev1.Pod        `json:"Pod,omitempty"`
	Service   *corev1.Service    `json:"Service,omitempty"`
	Namespace *corev1.Namespace  `json:"Namespace,omitempty"`
	Deleted   bool               `json:"Deleted,omitempty"`
}

// Slice is an EndpointSlice that was created, changed or deleted.
type Slice struct {
	Slice   *discoveryv1.EndpointSlice `json:"Slice"`
	Deleted bool                       `json:"Deleted,omitempty"`
}

// Lease is the Lease of a node's kubelet.
type Lease struct{ evidence.KubeletLease }

// LeasesEvery is how often the Leases of nodes that may be dead must be read.
const LeasesEvery = 2 * time.Second

// Lead says that this controller leads from now on, in a term. In term 0, it doesn't.
type Lead struct {
	Term int64 `json:"Term"`
}

// Done is the result of an effect.
type Done struct{ effect.Result }

func (in StoreUpdate[K, V]) apply(c *Core, now time.Time) wake {
	c.book.Apply(now, record.WatchUpdate[K, V](in))
	return soon
}

func (Rewound) apply(c *Core, now time.Time) wake {
	c.rewound = now
	return soon
}

func (in Lease) apply(c *Core, _ time.Time) wake {
	if c.book.UpdateLease(in.KubeletLease) {
		return soon
	}
	return later
}

func (in Lead) apply(c *Core, _ time.Time) wake {
	c.term = in.Term
	return atOnce
}

func (in Done) apply(c *Core, now time.Time) wake { return c.done(now, in.Result) }

func (in Slice) apply(c *Core, _ time.Time) wake {
	if in.Deleted {
		c.endpoints.Delete(in.Slice)
	} else {
		c.endpoints.Put(in.Slice)
	}
	if len(c.book.Directives()) == 0 && len(c.endpoints.Annotated()) == 0 { // all pods are in service
		return later
	}
	return soon
}

func (in Object) apply(c *Core, now time.Time) wake {
	if in.Failover != nil {
		if in.Deleted {
			c.failovers.Delete(in.Failover)
			return soon
		}
		if c.last == nil { // the Failover existed before this controller started
			now = c.started
		}
		c.failovers.Put(now, in.Failover)
		return soon
	}
	object := in.object()
	if in.Deleted {
		c.objects.Delete(object)
		c.roster = nil
		return soon
	}
	if c.objects.Put(object) {
		c.roster = nil
		return soon
	}
	if in.Presence != nil && !c.presence.IsOwnWrite(in.Presence) { // somebody may have overwritten the status
		return soon
	}
	return later
}

func (in Object) object() metav1.Object {
	switch {
	case in.Presence != nil:
		return in.Presence
	case in.Node != nil:
		return in.Node
	case in.Pod != nil:
		return in.Pod
	case in.Namespace != nil:
		return in.Namespace
	}
	return in.Service
}
