package sever

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// stallState has what the severer has measured in a pod that is out of service. It outlasts a break of the order,
// because the connections that showed the stall may be closed by then.
type stallState struct {
	metersByPort map[uint16]*policy.Meter
	stopCheck    hungprocess.StopCheck
	// hadRate is true if the last scan had an order to close. The controller gives that once a stall has lasted for
	// the deadline, so its arrival dates the stall.
	hadRate bool
}

// limitsOf returns the limits of an order. Only the Deadline needs order.After.
func limitsOf(order *v1alpha1.SeverOrder) (l policy.Limits) {
	if l.Running = policy.DefaultRunningLimit; order.RunningRequestsAfter != nil {
		l.Running = order.RunningRequestsAfter.Duration
	}
	if order.After != nil {
		l.Deadline = order.After.Duration
	}
	return l
}

// measure scans all ports of the pod, and calls visit for each connection.
func (j *severJob) measure(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time, visit func(podconns.Conn)) error {
	s, pod, ports := &j.stall, j.target.Pod, map[uint16]policy.Port{}
	isStopped := false
	for _, number := range append([]uint16{pod.Port}, pod.OtherPorts...) {
		listeners, err := podconns.ListListeners(ctx, j.podSockets, number, nil)
		if err != nil {
			return err
		}
		if s.metersByPort[number] == nil {
			s.metersByPort[number] = &policy.Meter{}
		}
		if s.metersByPort[number].Begin(now); number == pod.Port && j.severer.findProcesses != nil {
			processes, _ := j.podProcesses() // without them, the server counts as running
			isStopped = s.stopCheck.IsStopped(processes, listeners.Inodes, now)
		}
		ports[number] = policy.Port{QueueLength: listeners.Queued, IsStopped: isStopped, DequeuedAt: j.severer.cfg.Handover.DequeuedAt(order.PodUID)}
	}
	if history := j.severer.cfg.History; history != nil {
		s.metersByPort[pod.Port].Inherit(history.WorkedAt(order.PodUID))
	}
	q := sockets.Query{States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err := j.connLister.List(ctx, j.podSockets, pod, q, now, func(c podconns.Conn) {
		s.metersByPort[c.Port].Add(pod.Measure(c))
		visit(c)
	})
	if err != nil {
		clear(s.metersByPort)
		return err
	}
	for number, port := range ports {
		s.metersByPort[number].End(port)
		if !s.hadRate {
			s.metersByPort[number].NoStallBefore(now.Add(-limitsOf(order).Deadline))
		}
	}
	s.hadRate = order.ClientsPerSecond > 0
	return nil
}

// fateOf decides on a client's connection.
func (j *severJob) fateOf(c podconns.Conn, order *v1alpha1.SeverOrder) policy.Fate {
	fate, meters := policy.Close, j.stall.metersByPort
	if order.After != nil {
		fate = meters[c.Port].FateBeside(meters[j.target.Port], j.target.Measure(c), limitsOf(order))
	}
	if (fate == policy.Close || fate == policy.Begun) && order.ClientsPerSecond == 0 {
		return policy.TooEarly
	}
	return fate
}

// forget keeps the end of a closed connection from counting as an answer.
func (s *stallState) forget(closed sockets.Socket) {
	for _, m := range s.metersByPort {
		m.Forget(closed.Cookie)
	}
}
