// Package report collects an observer's findings about pods and nodes, and decides which changes need
// a new report. Each report contains all current findings. The package sends nothing. It also notices when the
// observer itself has stalled, which makes its findings unreliable.
package report

import (
	"maps"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Collector holds an observer's current observations of pods and suspicions about nodes. Its methods don't
// block and may be called concurrently.
type Collector struct {
	changed chan struct{}

	mu                                     sync.Mutex
	observerHealthScore, gossipHealthScore int
	// observationsByPod holds each pod's observation as of its last significant change. Reports contain these
	// values, so that small changes don't cause writes to etcd.
	observationsByPod map[string]wire.Observation
	suspicionsByNode  map[string]wire.Suspicion
	// changedPods are the pods whose observations have changed since the last TakeReport.
	changedPods map[string]bool
	// hasChanges is true if anything has changed since the last TakeReport.
	hasChanges bool
}

// NewCollector returns an empty Collector.
func NewCollector() *Collector {
	return &Collector{
		changed:           make(chan struct{}, 1),
		observationsByPod: map[string]wire.Observation{},
		suspicionsByNode:  map[string]wire.Suspicion{},
		changedPods:       map[string]bool{},
	}
}

// SetObservation records the observation of a pod. latencyLimit is the response time that the pod's
// Presence allows.
func (c *Collector) SetObservation(podName string, latencyLimit time.Duration, o wire.Observation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, known := c.observationsByPod[podName]; known && !wire.ObservationNeedsReport(old, o, latencyLimit) {
		return
	}
	c.observationsByPod[podName] = o
	c.changedPods[podName] = true
	c.markChanged()
}

// RemovePod removes a pod that is no longer observed.
func (c *Collector) RemovePod(podName string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.observationsByPod[podName]; known {
		delete(c.observationsByPod, podName)
		c.markChanged()
	}
}

// SetSuspicion records the state of a node.
func (c *Collector) SetSuspicion(node string, s wire.Suspicion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.suspicionsByNode[node]
	c.suspicionsByNode[node] = s
	if wire.SuspicionNeedsReport(old, s) {
		c.markChanged()
	}
}

// RemoveNode removes a node that is no longer observed.
func (c *Collector) RemoveNode(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.suspicionsByNode[node]; known {
		delete(c.suspicionsByNode, node)
		c.markChanged()
	}
}

// SetObserverHealthScore sets the health score of the observer. 0 is healthy. Only a change between healthy and unhealthy
// causes a report.
func (c *Collector) SetObserverHealthScore(n int) { c.setHealthScore(&c.observerHealthScore, n) }

// SetGossipHealthScore sets the health score of the observer's gossip connectivity, which applies to its
// observations of nodes. 0 is healthy.
func (c *Collector) SetGossipHealthScore(n int) { c.setHealthScore(&c.gossipHealthScore, n) }

func (c *Collector) setHealthScore(score *int, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := *score
	*score = n
	if (previous > 0) != (n > 0) {
		c.markChanged()
	}
}

// IsServerUnhealthy reports whether a server fails its probes, so that the agent's sessions should avoid it.
func (c *Collector) IsServerUnhealthy(server string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch c.observationsByPod[server].Result {
	case wire.ProbeSlow, wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable:
		return true
	}
	return false
}

// Changed returns a channel that signals when TakeReport may have changes to return.
func (c *Collector) Changed() <-chan struct{} { return c.changed }

func (c *Collector) markChanged() {
	c.hasChanges = true
	timing.Wake(c.changed)
}

// TakeReport copies the whole state into r. It returns the pods whose observations have changed since the
// last call. ok is false if nothing has changed at all.
func (c *Collector) TakeReport(r *wire.AgentReport) (changedPods map[string]bool, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasChanges {
		return nil, false
	}
	r.UnhealthyScore, r.GossipUnhealthyScore = c.observerHealthScore, c.gossipHealthScore
	r.Observations = maps.Clone(c.observationsByPod)
	r.NodeSuspicions = maps.Clone(c.suspicionsByNode)
	changedPods, c.changedPods, c.hasChanges = c.changedPods, map[string]bool{}, false
	return changedPods, true
}
