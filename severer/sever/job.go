package sever

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// The severer closes connections in small batches. They are at least minCloseBatchInterval apart, plus a
	// jitter of up to maxCloseBatchJitter.
	minCloseBatchInterval, maxCloseBatchJitter = 50 * time.Millisecond, 100 * time.Millisecond
	// minConnListInterval is the shortest time between two listings of the pod's connections. After maxConnListAge,
	// the connections are listed again, even if some from the last listing are still open.
	minConnListInterval, maxConnListAge = 100 * time.Millisecond, time.Second
	// If the controller asks the severer to check the pod's progress, the severer lists the connections
	// before closing each batch. To limit CPU use, it then sleeps for sleepToListTimeRatio times the duration
	// of the listing. While active connections must stay open, it lists them every progressCheckInterval,
	// or every maxConnListAge if the order is only to watch.
	sleepToListTimeRatio, progressCheckInterval = 2, 200 * time.Millisecond
	// Handovers go on between two listings, and need the processor more. maxHandoverRest is below handover.MaxStandstill.
	handoverToListTimeRatio, maxHandoverRest = 5, 1200 * time.Millisecond
	// podCheckInterval is how often the severer verifies that the target pod hasn't been replaced, and that
	// no Service routes to it. While a Service still routes to the pod, the check repeats every
	// serviceRoutingCheckInterval.
	podCheckInterval, serviceRoutingCheckInterval = time.Second, 200 * time.Millisecond
	// podCheckResultTTL is how long a successful check of the target pod stays valid while the API server
	// doesn't answer. It equals the lifetime of an order that the controller doesn't renew.
	podCheckResultTTL = v1alpha1.SeverOrderGood
	// kernelRefusalRetryDelay is the wait after the kernel has refused a request.
	kernelRefusalRetryDelay = 10 * time.Second
	// maxSampledConns limits how many connections are kept in memory from one listing to the next.
	maxSampledConns = 20000
	// firstPodCheckTimeout limits the first check of the target pod. Later checks time out after
	// podCheckInterval, because no connections are closed during a check.
	firstPodCheckTimeout = 5 * time.Second
)

// errFailoverEnded is the cause that cancels a job when its Failover is over. A job that is cancelled for any
// other cause is continued by the next severer process.
var errFailoverEnded = errors.New("the Failover is over")

// cannotSeverError explains why no connections may be closed. Its reason and message go into the Failover's
// Severing condition.
type cannotSeverError struct{ problem.Problem }

func (r cannotSeverError) Error() string { return r.Cause }

// cannotSever returns a cannotSeverError with the usual fix for its reason.
func cannotSever(reason, cause string) cannotSeverError {
	return cannotSeverError{problem.New(reason, cause)}
}

// severCondition is the content of the condition Severing.
type severCondition struct {
	status          metav1.ConditionStatus
	reason, message string
}

// severJob closes connections for one Failover.
type severJob struct {
	severer      *Severer
	log          *slog.Logger
	failoverUID  types.UID
	failoverName types.NamespacedName
	stop         func()
	wake         chan struct{}
	// launch starts the job's goroutine, and is nil afterwards. That waits for an order, because most Failovers concern
	// other nodes. The Severer's mu guards it.
	launch func()

	mu         sync.Mutex
	failover   *v1alpha1.Failover
	order      *v1alpha1.SeverOrder
	orderLease orderLease

	// The fields below are used only by the goroutine that calls run.

	// hasReceivedOrder is true once the controller has ordered connections closed, even if that was before this process
	// started.
	hasReceivedOrder        bool
	closeRateLimiter        tokenBucket
	target                  severTarget
	lastPodCheckPassedAt    time.Time
	lastPodCheckAttemptAt   time.Time
	podSockets              podSockets
	resetter                *resetter
	sampledClientConns      reservoirSample[sockets.Socket]
	reconnectedConns        []sockets.Socket              // new connections from recentlyClosedAddresses; they aren't in sampledClientConns
	forwarded               map[uint16]*forwardedRequests // by port
	keptConns               keptConns
	separatePorts           map[uint16]bool // nil until the pod has made progress on another port
	connLister              podconns.Lister
	recentlyClosedAddresses closedAddressSet
	connsListedAt           time.Time
	surplus                 surplusConnState
	stuck                   stuckConnState
	stall                   stallState
	handover                handoverState
	drain                   *drainer
	sessions                sessionState
	unroutedSince           time.Time // when the severer first saw that no Service routes to the pod
	isInService             bool      // HandoverOrder.InService of the last order
	retryAt                 time.Time // after an error, the job does nothing before this time
	statusReporter          statusReporter
}

// newJob creates the job for a Failover. The caller holds s.mu.
func (s *Severer) newJob(fo *v1alpha1.Failover) *severJob {
	ctx, cancel := context.WithCancelCause(s.ctx)
	j := &severJob{
		severer: s, failover: fo, failoverUID: fo.UID, failoverName: client.ObjectKeyFromObject(fo),
		stop: func() { cancel(errFailoverEnded) }, wake: make(chan struct{}, 1), hasReceivedOrder: s.hasUnfinishedSevering(fo),
		log:            s.cfg.Logger.With("failover", fo.Namespace+"/"+fo.Name, "server", fo.Namespace+"/"+fo.Spec.Server),
		statusReporter: newStatusReporter(s.cluster, s.cfg.Node, fo),
		drain:          newDrainer(s),
		stall:          stallState{metersByPort: map[uint16]*meter.Meter{}},
		sessions:       sessionState{closer: sessionCloser{severer: s}, lagByPort: map[uint16]*policy.SessionLag{}},
	}
	if d := fo.Status.Severed; d != nil && d.Node == s.cfg.Node {
		j.statusReporter.desiredStatus.Severed = *d.DeepCopy()
		// A previous severer process has written this status. If it has closed connections, it has used the initial
		// burst.
		j.closeRateLimiter.hasGrantedInitialBurst = d.Connections > 0
		// If that process has chosen the surplus connections to close, its list is lost. Don't choose again, because a
		// new list could include clients that have already been disconnected once.
		j.surplus.isClosableListFinal = d.Port != 0
	}
	s.startJob(ctx, j)
	return j
}

// setFailover updates the job with the current Failover and its order.
func (j *severJob) setFailover(fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failover, j.order = fo, order
	if order == nil {
		j.orderLease.observeRenewal(nil, now)
	} else {
		j.orderLease.observeRenewal(&order.RenewedAt, now)
	}
	timing.Wake(j.wake)
}

// currentOrder returns the Failover and its order. The order is nil if it has expired.
func (j *severJob) currentOrder(now time.Time) (*v1alpha1.Failover, *v1alpha1.SeverOrder) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.orderLease.isValid(now) {
		return j.failover, nil
	}
	return j.failover, j.order
}

// run closes connections as ordered until ctx ends. If the Failover is over by then, run writes the final
// status.
func (j *severJob) run(ctx context.Context) {
	var reports sync.WaitGroup
	reports.Go(func() { j.statusReporter.run(ctx, j.log) })
	for ctx.Err() == nil {
		timer := time.NewTimer(j.runStep(ctx, time.Now()))
		select {
		case <-ctx.Done():
		case <-j.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
	j.closeNamespace()
	reports.Wait()
	j.finish(ctx)
}

// finish writes the last status, after ctx has ended.
func (j *severJob) finish(ctx context.Context) {
	j.mu.Lock()
	fo := j.failover
	j.mu.Unlock()
	isFailoverOver := errors.Is(context.Cause(ctx), errFailoverEnded)
	if n := int(j.statusReporter.writeFinalStatus(context.WithoutCancel(ctx), j.hasReceivedOrder, isFailoverOver, j.log)); n > 0 && isFailoverOver {
		j.log.Info("Finished closing connections", "connections", n)
		j.severer.cluster.emitSeveredEvent(fo, n)
	}
}

// closeNamespace closes the pod's network namespace, so that the namespace can end with the pod.
func (j *severJob) closeNamespace() {
	if j.podSockets != nil {
		_ = j.podSockets.Close() // the error doesn't matter, because nothing was written
	}
	j.connLister, j.stuck, j.separatePorts, j.unroutedSince = podconns.Lister{}, stuckConnState{}, nil, time.Time{}
	j.podSockets, j.sampledClientConns, j.lastPodCheckPassedAt, j.lastPodCheckAttemptAt, j.connsListedAt = nil, reservoirSample[sockets.Socket]{}, time.Time{}, time.Time{}, time.Time{}
}

// runStep does the work that is due, and returns the wait until the next step.
func (j *severJob) runStep(ctx context.Context, now time.Time) time.Duration {
	fo, order := j.currentOrder(now)
	if order == nil {
		if j.hasReceivedOrder {
			j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."})
		}
		j.closeNamespace()
		return podCheckInterval
	}
	if !j.hasReceivedOrder {
		j.log.Info("Received an order to close connections", "pod", order.PodUID, "port", order.Port.String(),
			"clientsPerSecond", order.ClientsPerSecond, "firstWave", order.FirstWave)
	}
	j.hasReceivedOrder = true
	if j.isInService && !order.Handover.InService { // the last check didn't ask whether the pod has left its Services
		j.closeNamespace()
	}
	j.isInService = order.Handover.InService
	if wait := j.retryAt.Sub(now); wait > 0 {
		return wait
	}
	switch checked, err := j.refreshTarget(ctx, fo, order, now); {
	case err != nil:
		return j.handleError(ctx, err, now)
	case checked: // checking the pod may have been slow, so start over and verify that the order is still valid
		return 0
	}
	var err error
	delay := minCloseBatchInterval
	switch {
	case fo.Trims():
		err = j.closeSurplusConns(ctx, fo, order, now)
	case fo.ClosesStuckConnections():
		err = j.closeStuckConns(ctx, order, now)
	case order.Handover.InService:
		j.handOverInService(ctx, order, now)
	default:
		delay, err = j.closeConnsOfFailedPod(ctx, order, now)
	}
	if err != nil {
		return j.handleError(ctx, err, now)
	}
	return delay + j.severer.source.DurationN(maxCloseBatchJitter)
}

// closeConnsOfFailedPod closes one batch of connections of a pod that is out of service, and returns the
// shortest wait until the next.
func (j *severJob) closeConnsOfFailedPod(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) (time.Duration, error) {
	if wait := j.handover.restsUntil.Sub(now); wait > 0 && order.Handover.ReceiverUID == j.target.receivers.uid {
		return wait, nil // each change of the Failover's status wakes the job
	}
	isHandingOver := j.handOver(ctx, order, meter.PromptTime, now)
	if err := j.listClients(ctx, order, now); err != nil {
		return 0, err
	}
	delay := minCloseBatchInterval
	if order.After != nil {
		delay = max(delay, sleepToListTimeRatio*j.severer.source.Since(now))
	}
	if j.sampledClientConns.offeredCount+len(j.reconnectedConns) > 0 || j.keptConns.total() == 0 {
		return delay, j.closeConnectionBatch(ctx, order, now)
	}
	closed := j.closeStuckConnsOfFailedPod(ctx, order, now)
	j.recordConnectionCounts(closed, max(0, j.keptConns.total()-closed), now)
	switch mayHandOver := j.handover.works && j.keptConns.byFate[policy.Served] == 0; {
	case isHandingOver:
		rest := min(handoverToListTimeRatio*j.severer.source.Since(now), maxHandoverRest)
		j.handover.restsUntil = j.severer.source.Now().Add(rest)
		return max(delay, rest), nil
	case order.ClientsPerSecond == 0 && !mayHandOver && !j.drain.hasWork && j.sessions.open == 0:
		// The order is only to watch, which can last for hours, so list less often. A new order wakes the job at once.
		return max(delay, maxConnListAge), nil
	}
	return max(delay, progressCheckInterval), nil
}

// refreshTarget checks the pod and opens its network namespace, unless the last check is recent. It reports
// whether it ran a check.
func (j *severJob) refreshTarget(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) (bool, error) {
	if !j.lastPodCheckAttemptAt.IsZero() && now.Sub(j.lastPodCheckAttemptAt) < podCheckInterval {
		return false, nil
	}
	timeout, hasValidResult := firstPodCheckTimeout, !j.lastPodCheckPassedAt.IsZero() && now.Sub(j.lastPodCheckPassedAt) < podCheckResultTTL
	if hasValidResult {
		timeout = podCheckInterval
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t, err := j.severer.cluster.resolveTarget(ctx, fo, order)
	t.NodeSources = j.severer.cfg.NodeSources
	// Record the end of the check, because otherwise a slow check would be repeated immediately.
	j.lastPodCheckAttemptAt = j.severer.source.Now()
	var r cannotSeverError
	switch {
	case err != nil && hasValidResult && !errors.As(err, &r):
		return true, nil // the previous check's result is still valid
	case err != nil:
		return false, err
	}
	if j.podSockets != nil && !slices.Equal(t.Addresses, j.target.Addresses) {
		j.closeNamespace() // the pod has a new network namespace
	}
	if j.podSockets == nil {
		ns, err := j.severer.openNamespace(ctx, t.Addresses)
		if err != nil {
			return false, err
		}
		j.podSockets, j.resetter = ns, j.severer.newResetter(order.PodUID, t.Pod, ns)
	}
	j.target, j.lastPodCheckPassedAt = t, j.lastPodCheckAttemptAt
	j.unroutedSince = timing.Earliest(j.unroutedSince, j.lastPodCheckPassedAt)
	return true, nil
}

// closeConnectionBatch closes as many connections as the rate limit allows, and records in the status how
// many remain. Connections that end by themselves, such as kubelet probes, don't count as remaining.
// Connections in reconnectedConns are closed regardless of the rate limit.
func (j *severJob) closeConnectionBatch(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	closed, gone := 0, 0
	for _, s := range j.reconnectedConns {
		switch err := j.reset(ctx, order, s); {
		case err == nil:
			closed++
		case !errors.Is(err, sockets.ErrSocketGone):
			return err
		}
	}
	reconnected := closed
	j.reconnectedConns = nil
	defer func() {
		j.sampledClientConns.offeredCount -= closed - reconnected + gone
		j.closeRateLimiter.consume(closed - reconnected)
		j.recordClosedBatch(closed, j.sampledClientConns.offeredCount+j.keptConns.total(), now)
	}()
	if len(j.sampledClientConns.items) == 0 {
		return nil // don't start the rate limiter yet, so that its initial burst is saved until there are clients to disconnect
	}
	allowed := j.closeRateLimiter.refill(now, float64(order.ClientsPerSecond), int(order.FirstWave))
	closedNow, gone, err := j.closeConnections(ctx, order, &j.sampledClientConns.items, allowed, now)
	closed += closedNow
	return err
}

// closeConnections closes up to limit connections, and removes them from the list. gone is how many had ended
// by themselves.
func (j *severJob) closeConnections(ctx context.Context, order *v1alpha1.SeverOrder, list *[]sockets.Socket, limit int, now time.Time) (closed, gone int, err error) {
	for closed < limit && len(*list) > 0 {
		last := len(*list) - 1
		s := (*list)[last]
		*list = (*list)[:last]
		err := j.reset(ctx, order, s)
		switch {
		case err == nil:
			closed++
			j.recentlyClosedAddresses.add(s.Remote, now)
		case errors.Is(err, sockets.ErrSocketGone):
			gone++
		default:
			return closed, gone, err
		}
	}
	return closed, gone, nil
}

// recordClosedBatch records the counts of a batch in the metrics and the status. If connections were closed, it also
// sets the condition Severing to True.
func (j *severJob) recordClosedBatch(closed, remaining int, now time.Time) {
	j.recordConnectionCounts(closed, remaining, now)
	if closed > 0 {
		j.statusReporter.setCondition(severCondition{metav1.ConditionTrue, v1alpha1.ReasonSevering, "Closing client connections to " + describePorts(j.target.Pod) + "."})
	}
}

// recordConnectionCounts adds the closed connections to the metrics and the status, and sets how many remain.
func (j *severJob) recordConnectionCounts(closed, remaining int, now time.Time) {
	j.severer.metrics.closedConnsTotal.Add(float64(closed))
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.Port, d.Remaining = int32(j.target.Port), int32(remaining)
		if closed > 0 {
			addClosed(d, closed, now)
		}
	})
}

func addClosed(d *v1alpha1.Severed, closed int, now time.Time) {
	d.Connections += int32(closed)
	d.LastAt = new(metav1.NewMicroTime(now))
	if d.FirstAt == nil {
		d.FirstAt = d.LastAt
	}
}

// handleError reports in the condition why no connections are closed, and returns the wait until the next
// attempt.
func (j *severJob) handleError(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return 0
	}
	var r cannotSeverError
	wait := podCheckInterval
	switch {
	case errors.As(err, &r):
		if r.Reason == v1alpha1.ReasonNotDiverted {
			wait = serviceRoutingCheckInterval
		}
	case errors.Is(err, sockets.ErrNoNamespace):
		r = cannotSever(v1alpha1.ReasonNoNamespace, err.Error())
	case errors.Is(err, sockets.ErrAmbiguousNamespace):
		r = cannotSever(v1alpha1.ReasonNoNamespace, err.Error())
		r.Fix = "If this lasts, delete the pod, so that it gets another address."
	case errors.Is(err, sockets.ErrNotPermitted):
		r, wait = cannotSever(v1alpha1.ReasonNotPermitted, err.Error()), kernelRefusalRetryDelay
	case errors.Is(err, sockets.ErrUnsupported):
		r, wait = cannotSever(v1alpha1.ReasonNotSupported, err.Error()), kernelRefusalRetryDelay
	default:
		r = cannotSever(v1alpha1.ReasonSeveringFailed, err.Error())
	}
	if j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, r.Reason, r.Message()}) {
		j.severer.metrics.countRefusal(r.Reason)
		j.log.Warn("Not closing connections", "reason", r.Reason, "error", r.Message())
	}
	j.closeNamespace()
	j.retryAt = now.Add(wait)
	return wait
}
