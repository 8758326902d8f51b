package spread

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// statusReportInterval is how often a severer updates the status of a Failover, as in package sever.
const statusReportInterval = 2 * time.Second

// maxIdleConnWait is how long the severer of a server with few connections waits for them to be between two
// requests, as in package sever. In the simulation they never are, which is the slowest case.
const maxIdleConnWait = 5 * time.Second

// simSeverer closes surplus connections for one Failover, by the rules of package sever.
type simSeverer struct {
	connsToClose    []connRef
	closedCount     int
	firstClosedAt   *metav1.MicroTime
	closeRateTokens float64
	lastReportAt    time.Duration
	waitsUntil      time.Duration
}

// runSeverer closes the connections that a Failover asks its severer to close.
func (r *rollcallBalancer) runSeverer(fo *v1alpha1.Failover) {
	s, order := r.sim, fo.Status.Sever
	var target *simPod
	for _, p := range s.pods {
		if p.name == fo.Spec.Server {
			target = p
		}
	}
	if order == nil || target == nil || isFinished(fo) {
		return
	}
	k := r.severers[fo.Name]
	if k == nil {
		k = &simSeverer{lastReportAt: -time.Hour}
		r.severers[fo.Name] = k
		if len(target.clients) <= wire.MaxFewConnections {
			k.waitsUntil = s.now + maxIdleConnWait
		}
		for _, i := range s.random.Perm(len(target.clients))[:min(len(target.clients), int(*fo.Spec.Count))] {
			client := target.clients[i]
			k.connsToClose = append(k.connsToClose, connRef{client, s.clients[client].openedAt})
		}
	}
	k.closeRateTokens = min(k.closeRateTokens+float64(order.ClientsPerSecond)*timeStep.Seconds(), max(1, float64(order.ClientsPerSecond)/2))
	keep := int(*fo.Spec.Keep)
	for len(target.clients) > keep && len(k.connsToClose) > 0 && k.closeRateTokens >= 1 && s.now >= k.waitsUntil {
		last := k.connsToClose[len(k.connsToClose)-1]
		k.connsToClose = k.connsToClose[:len(k.connsToClose)-1]
		if c := &s.clients[last.client]; c.pod == target && c.openedAt == last.openedAt {
			s.closeConnection(last.client)
			k.closedCount++
			k.closeRateTokens--
			if k.firstClosedAt == nil {
				k.firstClosedAt = new(metav1.NewMicroTime(r.clock()))
			}
		}
	}
	if s.now-k.lastReportAt < statusReportInterval {
		return
	}
	k.lastReportAt = s.now
	reason := v1alpha1.ReasonSevering
	switch {
	case len(target.clients) <= keep || len(k.connsToClose) == 0:
		reason = v1alpha1.ReasonNoSurplus
	case order.ClientsPerSecond == 0:
		reason = v1alpha1.ReasonWaiting
	}
	updated := fo.DeepCopy()
	updated.Status.Severed = &v1alpha1.Severed{Node: nodeName(target.node), Port: 8080, Connections: int32(k.closedCount), Remaining: int32(len(target.clients)), FirstAt: k.firstClosedAt}
	meta.SetStatusCondition(&updated.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: reason})
	r.saveFailover(updated)
}
