package core

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Input is an event that the Core reacts to: a change in etcd or Kubernetes, or the result of an effect.
type Input interface {
	// apply updates the state of the Core with this input, and returns how soon Decide should be called.
	apply(c *Core, now time.Time) decisionUrgency
}

// decisionUrgency specifies how soon Core.Decide must be called after an input has been applied.
type decisionUrgency int

const (
	// decideLater means that no decision depends on the input, so it can wait for the next regular
	// decision.
	decideLater decisionUrgency = iota
	// decideSoon schedules the next call of Decide for when the minimum interval since the previous call has
	// passed.
	decideSoon
	// decideNow schedules the next call of Decide immediately, because waiting clients depend on the input.
	decideNow
)

// Apply updates the state of the Core with an input. It may make NextDecisionAt earlier.
func (c *Core) Apply(now time.Time, in Input) {
	switch in.apply(c, now) {
	case decideNow:
		c.nextDecisionAt = now
	case decideSoon:
		c.nextDecisionAt = timing.Earliest(c.nextDecisionAt, c.lastDecisionAt.Add(c.minDecisionInterval()))
	case decideLater:
	}
}

// StoreUpdate is an Input with changes from the etcd watch on one type of record.
type StoreUpdate[K comparable, V any] record.WatchUpdate[K, V]

type (
	// ServerUpdate changes the records of heartbeat servers.
	ServerUpdate = StoreUpdate[string, record.Server]
	// ObservationUpdate changes the reports about pods.
	ObservationUpdate = StoreUpdate[record.ObservationKey, record.Observation]
	// SuspicionUpdate changes the reports about nodes.
	SuspicionUpdate = StoreUpdate[record.SuspicionKey, record.Suspicion]
	// AgentSessionUpdate changes the MQTT sessions of agents.
	AgentSessionUpdate = StoreUpdate[record.SessionKey, record.Session]
	// DirectiveUpdate changes the directives that send the clients of pods away.
	DirectiveUpdate = StoreUpdate[string, record.Directive]
	// FailoverPauseUpdate changes the pause that `rollcall pause` sets.
	FailoverPauseUpdate = StoreUpdate[string, record.FailoverPause]
	// FallbackAssignmentUpdate changes which fallback observers probe which pods.
	FallbackAssignmentUpdate = StoreUpdate[string, record.FallbackProbeAssignment]
	// PendingFailbackUpdate changes which pods should get clients back.
	PendingFailbackUpdate = StoreUpdate[string, record.PendingFailback]
	// FlapPenaltyUpdate changes the penalties of pods that fail often.
	FlapPenaltyUpdate = StoreUpdate[string, record.FlapPenalty]
)

// StoreDataLost signals that etcd has lost data.
type StoreDataLost struct{}

// ObserverStarts reports that processes of observers have sent their first reports. It occurs only in a Snapshot.
type ObserverStarts struct {
	// BootTimes identifies the process of each observer.
	BootTimes map[string]int64 `json:"BootTimes"`
}

// ObjectUpdate is a Kubernetes object that was created, changed or deleted. Exactly one of its pointer fields
// is set.
type ObjectUpdate struct {
	Presence  *v1alpha1.Presence `json:"Presence,omitempty"`
	Failover  *v1alpha1.Failover `json:"Failover,omitempty"`
	Node      *corev1.Node       `json:"Node,omitempty"`
	Pod       *corev1.Pod        `json:"Pod,omitempty"`
	Service   *corev1.Service    `json:"Service,omitempty"`
	Namespace *corev1.Namespace  `json:"Namespace,omitempty"`
	Deleted   bool               `json:"Deleted,omitempty"`
}

// EndpointSliceUpdate is an EndpointSlice that was created, changed or deleted.
type EndpointSliceUpdate struct {
	Slice   *discoveryv1.EndpointSlice `json:"Slice"`
	Deleted bool                       `json:"Deleted,omitempty"`
}

// IngressUpdate is an Input with a changed Ingress. Ingress is nil if it was deleted.
type IngressUpdate struct {
	Namespace string            `json:"Namespace"`
	Name      string            `json:"Name"`
	Ingress   *affinity.Ingress `json:"Ingress,omitempty"`
}

// IngressAccessChange reports that the API server has begun or ceased to refuse the list of Ingresses.
type IngressAccessChange struct {
	IsDenied bool `json:"IsDenied,omitempty"`
}

// GatewayObjectUpdate is an Input with a changed route or policy. Object is nil if it no longer affects any Service.
type GatewayObjectUpdate struct {
	Ref    affinity.Ref     `json:"Ref"`
	Object *affinity.Object `json:"Object,omitempty"`
}

// GatewayAccessChange reports that the controller has lost or gained access to one of affinity.Kinds.
type GatewayAccessChange struct {
	Kind     string `json:"Kind"`
	IsDenied bool   `json:"IsDenied,omitempty"`
}

// LeaseUpdate is an Input with a freshly read kubelet Lease.
type LeaseUpdate struct{ evidence.KubeletLease }

// KubeletLeasePollInterval is how often the Leases of nodes that may be dead must be read.
const KubeletLeasePollInterval = time.Second

// LeadershipChange is an Input that reports that this controller has become the leader in the given term.
// Term 0 means that it isn't the leader.
type LeadershipChange struct {
	Term int64 `json:"Term"`
}

// EffectDone is an Input that reports the result of a finished effect.
type EffectDone struct{ effect.Result }

func (in StoreUpdate[K, V]) apply(c *Core, now time.Time) decisionUrgency {
	c.evidence.Apply(now, record.WatchUpdate[K, V](in))
	return decideSoon
}

func (StoreDataLost) apply(c *Core, now time.Time) decisionUrgency {
	c.storeDataLostAt = now
	return decideSoon
}

func (in ObserverStarts) apply(c *Core, now time.Time) decisionUrgency {
	for observer, bootTime := range in.BootTimes {
		c.evidence.NoteObserverStart(now, observer, bootTime)
	}
	return decideSoon
}

func (in LeaseUpdate) apply(c *Core, _ time.Time) decisionUrgency {
	if c.evidence.UpdateKubeletLease(in.KubeletLease) {
		return decideSoon
	}
	return decideLater
}

func (in LeadershipChange) apply(c *Core, _ time.Time) decisionUrgency {
	c.leaderTerm = in.Term
	return decideNow
}

func (in EffectDone) apply(c *Core, now time.Time) decisionUrgency {
	return c.handleEffectResult(now, in.Result)
}

func (in EndpointSliceUpdate) apply(c *Core, _ time.Time) decisionUrgency {
	key := cluster.KeyOf(in.Slice)
	wasAnnotated := c.endpoints.WithOutOfServicePods()[key] != nil
	if in.Deleted {
		c.endpoints.Delete(in.Slice)
	} else {
		c.endpoints.Put(in.Slice)
	}
	if len(c.evidence.Directives()) == 0 && len(c.endpoints.WithOutOfServicePods()) == 0 { // no pod is out of service, so the change needs no reaction
		return decideLater
	}
	if wasAnnotated || c.endpoints.WithOutOfServicePods()[key] != nil || c.outages.HasPodsIn(key.Namespace) || c.builder.IsSliceWatched(in.Slice) {
		return decideSoon
	}
	return decideLater
}

func (in IngressUpdate) apply(c *Core, _ time.Time) decisionUrgency {
	return c.noteRouting(c.builder.SetIngress(in.Namespace, in.Name, in.Ingress))
}

func (in IngressAccessChange) apply(c *Core, _ time.Time) decisionUrgency {
	c.builder.SetIngressesDenied(in.IsDenied)
	return c.noteRouting(true)
}

func (in GatewayObjectUpdate) apply(c *Core, _ time.Time) decisionUrgency {
	return c.noteRouting(c.builder.SetGatewayObject(in.Ref, in.Object))
}

func (in GatewayAccessChange) apply(c *Core, _ time.Time) decisionUrgency {
	c.builder.SetGatewayKindDenied(in.Kind, in.IsDenied)
	return c.noteRouting(true)
}

func (c *Core) noteRouting(isWatched bool) decisionUrgency {
	if !isWatched {
		return decideLater
	}
	c.objectsChanged = true
	return decideSoon
}

func (in ObjectUpdate) apply(c *Core, now time.Time) decisionUrgency {
	if in.Failover != nil {
		if in.Deleted {
			c.failovers.Delete(in.Failover)
			return decideSoon
		}
		if c.lastJudgeResult == nil { // the Failover existed before this controller started
			now = c.startedAt
		}
		c.failovers.Put(now, in.Failover)
		return decideSoon
	}
	if in.Presence != nil && c.cfg.ObserveOnly {
		in.Presence = cluster.ObserveOnly(in.Presence, c.cfg.Installation.Namespace)
	}
	change := c.builder.Apply(in.object(), in.Deleted)
	if in.Presence != nil && change != cluster.NoChange {
		c.failovers.ForgetOwned()
	}
	c.objectsChanged = c.objectsChanged || change != cluster.NoChange
	concernsOutage := change != cluster.NoChange && c.outages.NoteChange(in.object())
	mayBeOverwritten := in.Presence != nil && !c.presence.IsOwnWrite(in.Presence) // another program may have written the status
	if change == cluster.InventoryChange || concernsOutage && c.mayActOnFailedNodes() || mayBeOverwritten {
		return decideSoon
	}
	return decideLater
}

// mayActOnFailedNodes reports whether a change of a failed node's pods can lead to an action. It can't while
// failover is stopped and no Failover of a node is open. Such changes then wait for the next regular decision. The
// pods of a failed zone change all the time, and a decision for each change would keep a CPU busy.
func (c *Core) mayActOnFailedNodes() bool {
	r := c.lastJudgeResult
	return r == nil || !r.NodeFailoverBrake.FailoverStopped || slices.ContainsFunc(r.NodeFailovers, c.keepsPodsOut)
}

func (in ObjectUpdate) object() metav1.Object {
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
