package controllers

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

const (
	// workloadNamespaceLabel can't be "namespace", because Prometheus sets that to the namespace of the scraped pod.
	workloadNamespaceLabel = "workload_namespace"
	// resultActed means that a Failover has taken a failed pod out of service, or has closed connections.
	resultActed = "Acted"
	// maxImpactDelay is how long resultActed waits for status.impact.after, which usually takes about 20 s. Without a
	// limit, a measurement that never arrives would hide a failure.
	maxImpactDelay = time.Minute
	// shortestAlert is how long the alerts on a Failover fire at least.
	shortestAlert = 10 * time.Minute
)

// presenceMetrics exports the metrics that name a Presence, so that alerts can reach its owner.
//
// It computes them from the latest judgement at each scrape. So all replicas export the same values, also after a
// restart, and a deleted Presence leaves no series. A counter would hide the first Failover: Prometheus sees no
// increase in a series that begins at 1.
type presenceMetrics struct {
	lastFailover, failoverStopped, lacksRoom, stranded *prometheus.Desc
	judgement                                          atomic.Pointer[assess.Result]
}

func newPresenceMetrics() *presenceMetrics {
	return &presenceMetrics{
		lastFailover: prometheus.NewDesc("rollcall_last_failover_timestamp_seconds",
			"When a Presence last had a Failover with this result: Acted, Advised, TimedOut or Undone. Failovers that only spread load are left out, unless they were undone.",
			[]string{workloadNamespaceLabel, "presence", "result"}, nil),
		failoverStopped: prometheus.NewDesc("rollcall_failover_stopped",
			"1 while Rollcall has stopped moving clients, by reason. If the cause lies in the pods of one Presence, the labels name that Presence and its mode.",
			[]string{workloadNamespaceLabel, "presence", "mode", "reason"}, nil),
		lacksRoom: prometheus.NewDesc("rollcall_peers_lack_room",
			"1 while the clients of a failed, slow or unready pod stay, because its peers are too busy to take them.",
			[]string{workloadNamespaceLabel, "presence"}, nil),
		stranded: prometheus.NewDesc("rollcall_stranded_clients",
			"Clients that wait for a pod that is out of service, and that Rollcall can't move. It is absent without such clients.",
			[]string{workloadNamespaceLabel, "presence"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *presenceMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- m.lastFailover
	to <- m.failoverStopped
	to <- m.lacksRoom
	to <- m.stranded
}

// Collect implements prometheus.Collector.
func (m *presenceMetrics) Collect(to chan<- prometheus.Metric) {
	r := m.judgement.Load()
	if r == nil {
		return
	}
	for l, at := range lastFailoverTimes(r) {
		to <- prometheus.MustNewConstMetric(m.lastFailover, prometheus.GaugeValue, float64(at.Unix()), l.namespace, l.presence, l.result)
	}
	for l := range failoverStops(r) {
		to <- prometheus.MustNewConstMetric(m.failoverStopped, prometheus.GaugeValue, 1, l.namespace, l.presence, l.mode, l.reason)
	}
	for key, g := range r.Groups {
		if g.PlanDecision.LacksRoom && g.Presence.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic {
			to <- prometheus.MustNewConstMetric(m.lacksRoom, prometheus.GaugeValue, 1, key.Namespace, key.Name)
		}
		if count := g.StrandedClients(); count > 0 {
			to <- prometheus.MustNewConstMetric(m.stranded, prometheus.GaugeValue, float64(count), key.Namespace, key.Name)
		}
	}
}

type resultLabels struct{ namespace, presence, result string }

func lastFailoverTimes(r *assess.Result) map[resultLabels]time.Time {
	last := map[resultLabels]time.Time{}
	add := func(fo *v1alpha1.Failover, result string, at *metav1.MicroTime) {
		if l := (resultLabels{fo.Namespace, fo.Spec.Presence, result}); at != nil && at.After(last[l]) {
			last[l] = at.Time
		}
	}
	for _, fo := range slices.Concat(r.Failovers, r.NodeFailovers) {
		if isCalleeAlerted(r, fo) {
			continue
		}
		// A node fails over even if no Presence selects it.
		if !fo.OfNode() && r.Group(fo.Namespace, fo.Spec.Presence) == nil {
			continue
		}
		if isForFailure(fo) && hasActed(fo) && !awaitsImpact(fo, r.Controller.Now) {
			// DecidedAt alone could be too old to alert, because a Failover can wait long before it acts.
			add(fo, resultActed, cmp.Or(fo.Status.FirstMovedAt, fo.Status.CompletedAt, fo.Status.DecidedAt))
		}
		if needsUserAction(fo) {
			add(fo, failover.ProcessingReason(fo), fo.Status.CompletedAt)
		}
	}
	return last
}

// isCalleeAlerted reports whether a pod has only waited for a callee whose own Failover alerts its owner. One fault
// should page one owner.
func isCalleeAlerted(r *assess.Result, fo *v1alpha1.Failover) bool {
	if fo.Status.Cause == nil || fo.Status.Cause.Callee.Presence == "" {
		return false
	}
	callee := &fo.Status.Cause.Callee
	return slices.ContainsFunc(r.Failovers, func(other *v1alpha1.Failover) bool {
		lead := fo.CreationTimestamp.Sub(other.CreationTimestamp.Time)
		return other.Namespace == callee.Namespace && other.Spec.Presence == callee.Presence && lead > 0 && lead < shortestAlert &&
			(isForFailure(other) && hasActed(other) || needsUserAction(other))
	})
}

// isForFailure is false for drains, and for the Failovers that spread load. Those can follow any rollout.
func isForFailure(fo *v1alpha1.Failover) bool {
	return fo.Spec.Reason == v1alpha1.FailoverOverloaded || fo.Spec.Reason == v1alpha1.FailoverDead || fo.ClosesStuckConnections()
}

// hasActed is false for a move that was undone, although its status still counts the clients.
func hasActed(fo *v1alpha1.Failover) bool {
	if failover.ProcessingReason(fo) == v1alpha1.ReasonUndone {
		return false
	}
	if fo.OfNode() || fo.ClosesStuckConnections() {
		return fo.Status.Moved > 0
	}
	return failover.IsMovingClients(fo) || fo.Status.Receivers > 0 || fo.Status.Moved > 0
}

// awaitsImpact reports whether the controller still measures a move that it may undo. An alert can't be taken back
// once it is sent, so it must wait for the result.
func awaitsImpact(fo *v1alpha1.Failover, now time.Time) bool {
	impact := fo.Status.Impact
	return fo.Spec.Reason == v1alpha1.FailoverOverloaded && impact != nil && impact.After == nil && now.Sub(impact.StartedAt.Time) < maxImpactDelay
}

// needsUserAction reports whether a Failover has ended, and has left clients on a pod that they must leave.
func needsUserAction(fo *v1alpha1.Failover) bool {
	switch failover.ProcessingReason(fo) {
	case v1alpha1.ReasonUndone:
		return fo.Status.Impact == nil || !fo.Status.Impact.TroubleFollowed
	case v1alpha1.ReasonTimedOut:
		return isForFailure(fo) || fo.Spec.Reason == v1alpha1.FailoverDrain
	case v1alpha1.ReasonAdvised:
		// For nodes and derived Presences, Rollcall advises without being asked.
		return isForFailure(fo) && !fo.OfNode() && !derivation.IsDerivedName(fo.Spec.Presence)
	}
	return false
}

type stopLabels struct{ namespace, presence, mode, reason string }

// failoverStops names no Presence if the cause is in Rollcall or in the nodes. An outage of etcd would otherwise alert
// the owner of every Service.
func failoverStops(r *assess.Result) map[stopLabels]bool {
	stops := map[stopLabels]bool{}
	for key, g := range r.Groups {
		switch b := g.FailoverBrake(r); {
		case !countsAsFrozen(g, b):
		case isStoppedByOwnPods(g, b):
			stops[stopLabels{key.Namespace, key.Name, string(g.Presence.Spec.Servers.Failover.Mode), b.Reason}] = true
		default:
			stops[stopLabels{reason: b.Reason}] = true
		}
	}
	return stops
}

// isStoppedByOwnPods compares the messages, because the brake of the nodes has the same reasons.
func isStoppedByOwnPods(g *assess.MemberGroup, b verdict.Brake) bool {
	isThreshold := b.Reason == verdict.BrakeTooManyLost || b.Reason == verdict.BrakeTooFewHealthy
	return isThreshold && g.MemberKind == v1alpha1.SubjectServers && b.Message == g.Judgement.Brake.Message
}
