package services

import (
	"slices"
	"time"
)

// endpointsDelay is how long Kubernetes takes to write the change of a pod into the EndpointSlice.
const endpointsDelay = 20 * time.Millisecond

// service is the Service as kube-proxy sees it.
type service struct {
	routed []*pod
	// hasAffinity sends a client back to its last pod, as a proxy in front of the Service may.
	hasAffinity bool
}

// pick returns the pod for a new connection, or nil. last is the pod of the client's last connection.
//
// pick hashes the route with each pod, and the highest hash wins. So each pod has the same chance, and removing a pod
// redirects only the connections that would have gone to it. All others go to the same pod as in the twin.
func (s *service) pick(route uint64, last *pod) (picked *pod) {
	if s.hasAffinity && slices.Contains(s.routed, last) {
		return last
	}
	var highest uint64
	for _, p := range s.routed {
		if hash := mix(route + uint64(p.index)); hash >= highest && !p.isNeverPicked {
			picked, highest = p, hash
		}
	}
	return picked
}

func (s *simulation) readyPods() []*pod {
	return slices.DeleteFunc(slices.Clone(s.pods), func(p *pod) bool { return !p.isReady })
}

// podChanged tells Kubernetes that a pod was added or deleted, or that its readiness has changed.
func (s *simulation) podChanged(p *pod) {
	if s.rollcall != nil {
		s.rollcall.podChanged(p)
	}
	s.after(endpointsDelay, s.updateEndpoints)
}

// updateEndpoints writes the EndpointSlice, and lets kube-proxy follow.
func (s *simulation) updateEndpoints() {
	ready := s.readyPods()
	if s.rollcall != nil {
		ready = s.rollcall.api.writeEndpointSlice()
	}
	s.after(s.world.ProxyDelay, func() {
		if !slices.Equal(ready, s.service.routed) {
			s.service.routed = ready
			s.note("kube-proxy routes to %v", ready)
		}
	})
}
