package sever

import (
	"fmt"
	"maps"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// These obstacles belong to a connection, and not to its Services.
const (
	undrainable   routes.Obstacle = "undrainable"
	drainFailed   routes.Obstacle = "drainFailed"
	replicaLink   routes.Obstacle = "replica"
	servedSession routes.Obstacle = "servedSession"
)

// stayReason says why connections stay on a pod that has left a Service. detail is a Service's name, or an error.
type stayReason struct {
	obstacle routes.Obstacle
	detail   string
}

// stayingState has what a podFollower has reported during one departure.
type stayingState struct {
	counts      map[routes.Obstacle]int
	isExplained map[routes.Obstacle]bool
}

// reportStaying updates the gauge of staying connections, and records one Event for each obstacle.
func (f *podFollower) reportStaying(staying map[stayReason]int) {
	s, counts := &f.staying, map[routes.Obstacle]int{}
	if s.isExplained == nil {
		s.isExplained = map[routes.Obstacle]bool{}
	}
	for reason, conns := range staying {
		counts[reason.obstacle] += conns
		if why := reason.explain(); conns > 0 && why != "" && !s.isExplained[reason.obstacle] {
			s.isExplained[reason.obstacle] = true
			f.log.Info("Connections stay on a pod that has left a Service", "connections", conns, "reason", reason.obstacle, "detail", reason.detail)
			// The recorder merges Events that differ only in their message, so each obstacle has its own action.
			f.severer.kube.recorder.Eventf(f.Presence, f.Pod, corev1.EventTypeNormal, v1alpha1.EventClientsStay, "Keep/"+string(reason.obstacle),
				"Pod %s has left a Service, but keeps %d of its connections. %s", f.Pod.Name, conns, why)
		}
	}
	if maps.Equal(counts, s.counts) {
		return
	}
	s.counts = counts
	gauge, podKey := f.severer.metrics.stayingConns, pods.NamespacedName(f.Pod)
	gauge.DeletePartialMatch(prometheus.Labels{"server": podKey})
	for obstacle, conns := range counts {
		gauge.WithLabelValues(client.ObjectKeyFromObject(f.Presence).String(), podKey, string(obstacle)).Set(float64(conns))
	}
}

// reportUndrained records an Event if the application has stopped before its clients had left. These don't count as drained.
func (f *podFollower) reportUndrained() {
	if f.undrained == 0 {
		return
	}
	why := "They sent no request during the drain, or their last answers took too long."
	if f.severer.cfg.Handover.LimitedAt().After(f.drainBeganAt) {
		why = "The severer of its node was at a limit, so that some had to wait."
	}
	f.log.Info("A pod has stopped before all its connections were drained", "connections", f.undrained)
	f.severer.kube.recorder.Eventf(f.Presence, f.Pod, corev1.EventTypeNormal, v1alpha1.EventClientsStay, "Keep/undrained",
		"Pod %s has stopped while it still had %d of its %d connections. %s If requests have failed, give the pod a longer preStop hook.",
		f.Pod.Name, f.undrained, f.mostClients, why)
	f.undrained = 0
	clear(f.drain.leaving)
}

// explain returns "" for connections that only closeAfter could move. The user expects them to stay.
func (r stayReason) explain() string {
	switch service := "Service " + r.detail; r.obstacle {
	case routes.PickedPod:
		return "Their callers have picked the pod by its address or its name, or their nodes can't tell. " +
			"If any pod can serve any caller, set servers.interchangeable."
	case routes.OtherService:
		return "Their callers have used the pod's own address, and " + service + " still has the pod on the same port. " +
			"To move them anyway, set servers.followEndpoints.ignoreOtherServices."
	case routes.SessionAffinity:
		return service + " has sessionAffinity or an ingress with sticky sessions, so its clients would lose their sessions."
	case routes.NoReadyPod:
		return service + " has no other ready pod for them."
	case routes.FewReadyPods:
		return "Too few pods of " + service + " are steadily ready, and more clients could overload them. servers.failover.minHealthy sets the limit."
	case routes.BusyPods:
		return "The other pods of " + service + " are too busy for more clients. Add pods. servers.failover.maxLoad sets the limit."
	case replicaLink:
		return "They come from pods of the same application, so they may be links such as replication."
	case servedSession:
		return "They are sessions, and the pod still sends to most of them. To close them anyway, run kubectl presence drain."
	case drainFailed:
		return fmt.Sprintf("The severer can't drain them: %.*s.", maxProblemLength, r.detail)
	}
	return ""
}
