package sampler

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// handoverReader has the methods of handover.Node that a watcher uses.
type handoverReader interface {
	Problem(types.UID) error
	Protocol(types.UID, sockets.Socket) handover.Protocol
	CallerOf(types.UID, sockets.Socket) handover.Caller
	Session(types.UID, sockets.Socket) session.Kind
	HasSuspects(types.UID) bool
	DequeuedAt(types.UID) time.Time
	SuspendedAt(types.UID) time.Time
}

func newMovableGauge() *prometheus.GaugeVec {
	return prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "rollcall_handover_connections",
		Help: "Client connections of a pod with failover.handover, by how they could be moved: http1, http2, or none.",
	}, []string{"presence", "server", "way"})
}

// movableCounts has the client connections of one full scan, by how they could be moved.
type movableCounts struct {
	http1, http2, none int
	// tooOld is the part of none that could be moved if the severer had seen the connections begin.
	tooOld int
	// fromNode is the part of none that has the address of the pod's node, as a probe of the kubelet does.
	fromNode int
	// sessions are WebSockets and the like.
	sessions int
}

func (c movableCounts) areAllMovable() bool { return c.http1+c.http2 > 0 && c.none == 0 }

func (c movableCounts) areMostMovable() bool { return c.http1+c.http2 > c.none }

// hasMostlySessions returns wire.Observation.HasMostlySessions. had is its last value.
func (c movableCounts) hasMostlySessions(had bool) bool {
	all := c.http1 + c.http2 + c.none - c.fromNode
	return 2*c.sessions > max(all, 0) || had && (c.sessions > 0 || all == 0)
}

func (c movableCounts) areAllHTTP1() bool { return c.http2 == 0 && c.none == c.fromNode }

// countMovable adds a client connection to the counts of the current full scan.
func (w *podWatcher) countMovable(s sockets.Socket, p handover.Protocol, isFromNode bool) {
	c := &w.movableCounts
	if w.handover.Session(w.target.UID, s) != session.None {
		c.sessions++
	}
	switch p {
	case handover.HTTP1:
		c.http1++
	case handover.HTTP2, handover.DrainingHTTP2:
		c.http2++
	case handover.Streaming:
		c.none++
	case handover.Other, handover.UnprovenHTTP2:
		c.none++
		if isFromNode {
			c.fromNode++
		}
		if w.hasMissedStart != nil && w.hasMissedStart(s.Local, s.Remote) {
			c.tooOld++
		}
	case handover.Undecided:
	}
}

// holdsSuspect returns wire.ClientWaits.HoldsSuspect for the last full scan. A short block isn't worth a report.
func (w *podWatcher) holdsSuspect() bool {
	hangs := w.waits.IsBlocked && (w.waits.IsNotReading || w.isPodSuspect())
	return hangs && w.target.handsOver && w.movableCounts.areAllHTTP1() && w.handover.HasSuspects(w.target.UID)
}

// unmovableToReport returns the reported number of unmovable connections, until count differs from it by a quarter.
// Each report is a write to etcd.
func unmovableToReport(reported, count int) int {
	if 4*max(count-reported, reported-count) < reported {
		return reported
	}
	return count
}

// publishMovable sets the gauge of movable connections. It shows users before an incident how many clients a handover
// would save.
func (w *podWatcher) publishMovable() {
	if w.movable == nil || !w.target.handsOver {
		return
	}
	c := w.movableCounts
	for way, count := range map[string]int{"http1": c.http1, "http2": c.http2, "none": c.none} {
		w.movable.WithLabelValues(w.target.Presence.String(), w.target.PodKey, way).Set(float64(count))
	}
}

func (w *podWatcher) forgetMovable() {
	if w.movable != nil {
		w.movable.DeletePartialMatch(prometheus.Labels{"server": w.target.PodKey})
	}
}
