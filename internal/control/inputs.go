package control

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/control/effect"
	"github.com/rollcall-dev/rollcall/internal/control/evidence"
	"github.com/rollcall-dev/rollcall/internal/store"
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

// These inputs are changes in etcd.
type (
	// Servers are records of heartbeat servers.
	Servers struct {
		store.Update[string, store.Server]
	}
	// Observations are reports about servers.
	Observations struct {
		store.Update[store.ObservationKey, store.Observation]
	}
	// Suspicions are reports about nodes.
	Suspicions struct {
		store.Update[store.SuspicionKey, store.Suspicion]
	}
	// Beats are the sessions of agents.
	Beats struct {
		store.Update[store.SessionKey, store.Session]
	}
	// Directives tell servers to move clients.
	Directives struct {
		store.Update[string, store.Directive]
	}
	// Pause is the pause that `rollcall pause` sets.
	Pause struct {
		store.Update[string, store.Pause]
	}
	// Assignments list the observers that stand in for missing agents.
	Assignments struct {
		store.Update[string, store.Assignment]
	}
	// Due says which servers should get clients back.
	Due struct {
		store.Update[string, store.Due]
	}
	// Penalties say how often servers fail.
	Penalties struct {
		store.Update[string, store.Penalty]
	}
	// Rewound says that etcd has lost data.
	Rewound struct{}
)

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
type Lease struct{ evidence.Lease }

// LeasesEvery is how often the Leases of nodes that may be dead must be read.
const LeasesEvery = 2 * time.Second

// Lead says that this controller leads from now on, in a term. In term 0, it doesn't.
type Lead struct {
	Term int64 `json:"Term"`
}

// Done is the result of an effect.
type Done struct{ effect.Result }

func (in Servers) apply(c *Core, now time.Time) wake {
	c.book.UpdateServers(now, in.Update)
	return soon
}

func (in Observations) apply(c *Core, now time.Time) wake {
	c.book.UpdateObservations(now, in.Update)
	return soon
}

func (in Suspicions) apply(c *Core, now time.Time) wake {
	c.book.UpdateSuspicions(now, in.Update)
	return soon
}

func (in Beats) apply(c *Core, now time.Time) wake {
	c.book.UpdateBeats(now, in.Update)
	return soon
}

func (in Directives) apply(c *Core, now time.Time) wake {
	c.book.UpdateDirectives(now, in.Update)
	return soon
}

func (in Pause) apply(c *Core, now time.Time) wake {
	c.book.UpdatePause(now, in.Update)
	return soon
}

func (in Assignments) apply(c *Core, now time.Time) wake {
	c.book.UpdateAssignments(now, in.Update)
	return soon
}

func (in Due) apply(c *Core, now time.Time) wake {
	c.book.UpdateDue(now, in.Update)
	return soon
}

func (in Penalties) apply(c *Core, now time.Time) wake {
	c.book.UpdatePenalties(now, in.Update)
	return soon
}

func (Rewound) apply(c *Core, now time.Time) wake {
	c.rewound = now
	return soon
}

func (in Lease) apply(c *Core, _ time.Time) wake {
	if c.book.UpdateLease(in.Lease) {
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
	if in.Presence != nil && !c.presence.Own(in.Presence) { // somebody may have overwritten the status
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
