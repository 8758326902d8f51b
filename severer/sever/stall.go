package sever

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// stallState has what the severer has measured in a pod that is out of service. The job keeps it while the order is
// missing or has expired, because the connections that showed the stall may be closed when the order returns.
type stallState struct {
	metersByPort map[uint16]*meter.Meter
	stopCheck    hungprocess.StopCheck
	// beganStopped is true if a signal had stopped the application at the first scan. No request has blocked it then.
	beganStopped bool
	// noStallBefore is the earliest time at which the stall can have begun. The controller orders connections closed as
	// soon as a stall has lasted for the deadline. So the stall began one deadline before that order arrived. While the
	// order is only to watch (ClientsPerSecond is 0), each scan sets noStallBefore to one deadline ago.
	noStallBefore time.Time
	// wasOrderedToClose is true if the order at the last scan was to close connections, and not only to watch.
	wasOrderedToClose bool
	// byPort is the result of the last scan.
	byPort map[uint16]policy.Stall
	// proxiedPorts has the ports whose clients wait for an application behind the pod's proxy, at the last scan.
	proxiedPorts map[uint16]bool
}

// limitsOf returns the limits of an order. The Deadline is zero if order.After is nil.
func limitsOf(order *v1alpha1.SeverOrder) policy.Limits {
	l := policy.Limits{Deadline: ptr.Deref(order.After, metav1.Duration{}).Duration, Running: policy.DefaultRunningLimit}
	if order.RunningRequestsAfter != nil {
		l.Running, l.ResetsWrites = order.RunningRequestsAfter.Duration, true
	}
	return l
}

// isForHeartbeatServer reports whether an order has none of the deadlines of a Service's pod. Heartbeat servers get no
// requests, and their clients know the other servers.
func isForHeartbeatServer(order *v1alpha1.SeverOrder) bool {
	return order.After == nil && order.RunningRequestsAfter == nil
}

// measureStall scans all ports of the pod, and stores in j.stall.byPort what they show about the stall. It calls visit
// for each connection.
func (j *severJob) measureStall(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time, visit func(podconns.Conn)) error {
	s, pod := &j.stall, j.target.Pod
	ports, err := j.beginScan(ctx, order, now)
	if err != nil {
		return err
	}
	q := sockets.Query{States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err = j.connLister.List(ctx, j.podSockets, pod, q, now, func(c podconns.Conn) {
		s.metersByPort[c.Port].Add(pod.Measure(c))
		visit(c)
	})
	if err != nil {
		clear(s.metersByPort)
		return err
	}
	if s.byPort == nil {
		s.beganStopped = ports[pod.Port].IsStopped
	}
	if !s.wasOrderedToClose {
		s.noStallBefore = now.Add(-limitsOf(order).Deadline)
	}
	s.wasOrderedToClose, s.byPort, s.proxiedPorts = order.ClientsPerSecond > 0, map[uint16]policy.Stall{}, map[uint16]bool{}
	for number, port := range ports {
		j.endScan(order.PodUID, number, port, now)
	}
	return nil
}

// endScan ends the scan on the Meter of one port, and stores its result.
func (j *severJob) endScan(pod types.UID, number uint16, port meter.Port, now time.Time) {
	s, history, mayHaveWorked := &j.stall, j.severer.cfg.History, false
	port.AnsweredAt, port.HasProxy, port.SuspendedAt = history.AnsweredAt(pod, number, now), j.connLister.HasSidecar(), j.severer.taker.SuspendedAt(pod)
	if workedAt, isCurrent, isAwaited := history.BackendWait(pod, number); isAwaited {
		port.AnsweredAt, port.AwaitsBackend, s.proxiedPorts[number], mayHaveWorked = workedAt, true, true, !isCurrent
	}
	s.metersByPort[number].End(port)
	stall := s.metersByPort[number].Stall()
	stall.MaxLength = now.Sub(s.noStallBefore)
	if since := history.SilentSince(pod); number == j.target.Port && !since.IsZero() {
		stall.Silence = now.Sub(since)
	}
	if mayHaveWorked {
		stall.SinceWork = 0 // only for this scan, so the deadline doesn't start again
	}
	s.byPort[number] = stall
}

// stillReads reports whether the program on a port would read the next request, so that it can't be handed over then.
func (s *stallState) stillReads(port uint16, within time.Duration) bool {
	return s.proxiedPorts[port] || s.metersByPort[port].IsActive(within)
}

// beginScan reads the listening sockets, and begins a scan on the Meter of each port.
func (j *severJob) beginScan(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) (map[uint16]meter.Port, error) {
	s, pod, ports := &j.stall, j.target.Pod, map[uint16]meter.Port{}
	isStopped, earlierWork := false, j.severer.cfg.History.WorkedAt(order.PodUID)
	for _, number := range append([]uint16{pod.Port}, pod.OtherPorts...) {
		listeners, err := podconns.ListListeners(ctx, j.podSockets, number, nil)
		if err != nil {
			return nil, err
		}
		if number != pod.Port {
			earlierWork = time.Time{}
		} else if j.severer.findProcesses != nil {
			processes, _ := j.podProcesses() // without them, the application counts as running
			isStopped = s.stopCheck.IsStopped(processes, listeners.Inodes, now)
		}
		if s.metersByPort[number] == nil {
			s.metersByPort[number] = &meter.Meter{}
		}
		s.metersByPort[number].Begin(now, earlierWork)
		ports[number] = meter.Port{QueueLength: listeners.Queued, IsStopped: isStopped, DequeuedAt: j.severer.taker.DequeuedAt(order.PodUID)}
	}
	return ports, nil
}

// fateOf decides whether a client's connection may be closed. If the order asks for no check of the pod's progress
// (After is nil), all connections may be closed. If the order is only to watch (ClientsPerSecond is 0), none may be
// closed.
func (j *severJob) fateOf(ctx context.Context, c podconns.Conn, w way, order *v1alpha1.SeverOrder) policy.Fate {
	fate := policy.Close
	if order.After != nil {
		described := j.describe(c)
		fate = j.stallFateOf(c.Port, described, limitsOf(order))
		// Examining is expensive, so only do it before a reset.
		if fate.IsDue() && order.ClientsPerSecond > 0 && w.allowsReset() {
			fate = j.stallFateOf(c.Port, j.resetter.examine(ctx, c.Socket, described), limitsOf(order))
			if fate == policy.Close && c.EndsAtSidecar {
				return j.fateBehindSidecar(ctx, c, order)
			}
		}
	}
	if fate.IsDue() && order.ClientsPerSecond == 0 {
		return policy.TooEarly
	}
	return fate
}

func (j *severJob) describe(c podconns.Conn) policy.Conn {
	return j.stall.metersByPort[c.Port].Describe(j.target.Measure(c))
}

func (j *severJob) stallFateOf(port uint16, c policy.Conn, limits policy.Limits) policy.Fate {
	stalls := j.stall.byPort
	if port == j.target.Port {
		return stalls[port].FateOf(c, limits)
	}
	return stalls[port].FateBeside(stalls[j.target.Port], c, limits)
}
