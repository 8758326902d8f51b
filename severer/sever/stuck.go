package sever

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// minProcessCheckInterval is the shortest time between two checks for a hung process. To limit CPU use, the
	// time is also at least restToProcessCheckRatio times the duration of a check.
	minProcessCheckInterval, restToProcessCheckRatio = 250 * time.Millisecond, 4
)

// stuckConnState tracks the connections that wait for one hung process, while other processes of the pod work.
type stuckConnState struct {
	processes   hungprocess.Processes // nil until the first check
	detector    hungprocess.Detector
	limiter     tokenBucket
	nextCheckAt time.Time
	// closable has the connections that the last check allowed to close, and the rate limit has left open.
	closable []sockets.Socket
}

// closeStuckConns runs a Failover with the reason Stuck. The pod stays in service, and keeps all other
// connections.
func (j *severJob) closeStuckConns(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	if j.severer.findProcesses == nil || order.StuckAfter == nil {
		p := problem.New(v1alpha1.ReasonNotPermitted, "The severer can't read the processes of its node.")
		return cannotSeverError{p.WithFix("Set the Helm value agent.sever.processes=/proc.")}
	}
	if now.Before(j.stuck.nextCheckAt) {
		return nil
	}
	found, closed, err := j.closeConnsOfHungProcesses(ctx, order, now)
	// Hand requests over only after the check, because the unread requests are the evidence of the hang.
	j.handOver(ctx, order, minUnreadInService, now)
	// Count the suspect's idle connections too. The waiting clients may give up before the deadline, and the Failover
	// must not end while other clients are still connected to the process.
	found.WaitingConns = max(found.WaitingConns, found.SuspectConns)
	j.recordConnectionCounts(closed, max(0, found.WaitingConns-closed), now)
	switch {
	case closed > 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionTrue, v1alpha1.ReasonSevering, "Closing the connections of a hung process: " + found.Description + "."})
	case err != nil:
	case found.WaitingConns == 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoneLeft, "No connection waits for a hung process."})
	case found.Description != "" && len(j.stuck.closable) == 0:
		j.statusReporter.setCondition(j.requestsRunningCondition(order))
	default:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, fmt.Sprintf("The severer closes the connections that wait for a process if it hangs for %v.", order.StuckAfter.Duration)})
	}
	return err
}

// closeStuckConnsOfFailedPod closes the connections of a hung process in a pod that is out of service. The
// progress of the pod's other processes would otherwise keep them open. An error only delays the next check,
// because it must not keep the severer from closing the connections of a pod that hangs as a whole.
func (j *severJob) closeStuckConnsOfFailedPod(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) (closed int) {
	if j.severer.findProcesses == nil || order.StuckAfter == nil || now.Before(j.stuck.nextCheckAt) {
		return 0
	}
	_, closed, err := j.closeConnsOfHungProcesses(ctx, order, now)
	if err != nil && ctx.Err() == nil {
		j.log.Warn("Can't check whether a process of the server hangs", "error", err)
		j.stuck.nextCheckAt = now.Add(kernelRefusalRetryDelay)
	}
	return closed
}

// podProcesses returns the processes of the target pod. Call it only if the severer can read processes.
func (j *severJob) podProcesses() (hungprocess.Processes, error) {
	if j.stuck.processes == nil {
		inode, err := j.podSockets.NamespaceInode()
		if err != nil {
			return nil, err
		}
		j.stuck.processes = j.severer.findProcesses(inode)
	}
	return j.stuck.processes, nil
}

// closeConnsOfHungProcesses checks the pod's processes, and closes as many of the stuck connections as the rate
// limit allows.
func (j *severJob) closeConnsOfHungProcesses(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) (found hungprocess.Result, closed int, err error) {
	s := &j.stuck
	processes, err := j.podProcesses()
	if err != nil {
		return found, 0, err
	}
	began := j.severer.source.Now()
	found, err = s.detector.Check(ctx, j.podSockets, processes, j.target.Pod, order.StuckAfter.Duration, now)
	s.nextCheckAt = now.Add(max(minProcessCheckInterval, restToProcessCheckRatio*j.severer.source.Since(began)))
	if err != nil {
		return found, 0, err
	}
	j.resetter.beginListing(j.target.Pod)
	if callers := j.target.callers; callers.HasIdentity && !callers.AreInterchangeable {
		for _, c := range found.Overdue { // this check hasn't listed the rest of their accept queues
			j.resetter.spareQueue(c.Local.Port())
		}
	}
	s.closable = nil
	overdue := make([]podconns.Conn, len(found.Overdue))
	for i, c := range found.Overdue {
		overdue[i] = podconns.Conn{Socket: c.Socket, Port: c.Local.Port()}
	}
	for i, w := range j.waysOf(ctx, order, overdue, originPatience) {
		c := found.Overdue[i]
		fate := limitsOf(order).FateAfter(c.HungFor, j.resetter.examine(ctx, c.Socket, podconns.Counters(c.Socket).Describe(c.UnreadFor)))
		if fate == policy.Close && w.allowsReset() && !j.keepsOpenForHandover(c.Socket, w, order, false) {
			s.closable = append(s.closable, c.Socket)
		}
	}
	allowed := s.limiter.refill(now, float64(max(order.ClientsPerSecond, order.GentlePerSecond)), 0)
	closed, _, err = j.closeConnections(ctx, order, &s.closable, allowed, now)
	s.limiter.consume(closed)
	return found, closed, err
}
