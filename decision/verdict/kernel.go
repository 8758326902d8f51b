package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// KernelObservation is what the kernel of a pod's node shows about the pod's sockets and resources. The
// severer, a daemon on that node, reports it. The zero value means that there is no report.
type KernelObservation struct {
	// Result is the state of the pod's sockets, as one of the wire.ProbeResult values that severers
	// report.
	Result string
	// FirstSeenAt, ObserverStartedAt, ObserverHealthy and ObserverOnline have the same meaning as in
	// Observation. The observer is the severer on the pod's node.
	FirstSeenAt       time.Time
	ObserverStartedAt time.Time
	ObserverHealthy   bool
	ObserverOnline    bool
	// Connections is the number of client connections on the main port. Negative: not counted.
	Connections int
	Detail      string
	// PressureKind is the kind of resource shortage that keeps the pod from running (wire.ResourcePressure),
	// or empty if none is known. PressureDetail describes the shortage, and follows the words "its pod was"
	// in messages.
	PressureKind   string
	PressureDetail string
	// CannotCloseConnections is true if the severer can't close connections on this node.
	CannotCloseConnections bool
	// CPULoadPercent is wire.Observation.Load. Zero: little, or not known.
	CPULoadPercent int
	// CannotCloseDetail is the cause of CannotCloseConnections, if it isn't a missing feature of the kernel.
	CannotCloseDetail string
	// CannotHandOver says why failover.handover doesn't work for this pod, or is empty.
	CannotHandOver string
	// CannotTellOrigins, HasPinnedCallers and HasDirectHTTP2Callers are those of wire.Observation.
	CannotTellOrigins     string
	HasPinnedCallers      bool
	HasDirectHTTP2Callers bool
	// HasRecentResets and HasMostlySessions are those of wire.Observation.
	HasRecentResets, HasMostlySessions bool
	// UnmovableConnections is about how many HTTP connections, on all ports, began before the severer followed the pod.
	UnmovableConnections int
	// AreClientsMovable is true if the severer could drain all clients.
	AreClientsMovable bool
	// Callers is that of wire.Observation.
	Callers wire.Callers
	// Hang is what the severer has found out about the cause of a hang.
	Hang wire.HangFindings
	// OtherPortConnections is the number of client connections on the other ports that Services route to.
	OtherPortConnections int
	// WaitingConnections is the number of clients that wait for the pod, and Waits says how long.
	WaitingConnections int
	Waits              wire.ClientWaits
	// Requests says how the pod's recent requests have ended. CannotCountRequests says why they aren't counted.
	Requests            wire.RequestCounts
	CannotCountRequests string
	// BusyConnections is how many connections of the main port are long-lived and carry requests all the time.
	BusyConnections int
	// Stuck describes the connections that wait for one hung process of the pod.
	Stuck wire.StuckConnections
}

// AllConnections returns the number of client connections on all ports. Negative: not counted.
func (k KernelObservation) AllConnections() int {
	if k.Connections < 0 {
		return k.Connections
	}
	return k.Connections + k.OtherPortConnections
}

// connectionsIfReading returns the number of client connections if a usable report shows that the application reads its
// input, and otherwise -1. The severer's count of connections can be minutes old, but its count of waiting clients is
// more recent. Each waiting client has a connection, so the result is the larger of the two counts.
func (k KernelObservation) connectionsIfReading(now time.Time) int {
	if !k.showsResult(now, wire.ProbeOK) || k.Connections < 0 {
		return -1
	}
	return max(k.AllConnections(), k.WaitingConnections)
}

// StuckConnections returns Stuck if the report can be trusted, and otherwise the zero value.
func (k KernelObservation) StuckConnections(now time.Time) wire.StuckConnections {
	if !k.isUsable(now) {
		return wire.StuckConnections{}
	}
	return k.Stuck
}

func (k KernelObservation) isUsable(now time.Time) bool {
	return k.ObserverOnline && k.ObserverHealthy && !now.Before(k.ObserverStartedAt.Add(ObserverWarmup))
}

// showsHang reports whether the kernel shows that the pod's process doesn't accept connections or read
// data.
func (k KernelObservation) showsHang(now time.Time) bool {
	return k.isUsable(now) && (k.Result == string(wire.ProbeAcceptQueueFull) || k.Result == string(wire.ProbeInputUnread))
}

// showsResult reports whether the kernel observation is usable and has the given result.
func (k KernelObservation) showsResult(now time.Time, result wire.ProbeResult) bool {
	return k.isUsable(now) && k.Result == string(result)
}

// showsResourcePressure reports whether the pod is kept from running, for example by CPU throttling.
func (k KernelObservation) showsResourcePressure(now time.Time) bool {
	return k.isUsable(now) && k.PressureKind != ""
}

// ShowsPortClosed reports whether the kernel shows that nothing listens on the pod's port.
func (k KernelObservation) ShowsPortClosed(now time.Time) bool {
	return k.showsResult(now, wire.ProbePortClosed)
}
