package sever

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// The severer closes connections in small batches. They are at least minBatchInterval apart, plus a
	// jitter of up to maxBatchJitter.
	minBatchInterval, maxBatchJitter = 50 * time.Millisecond, 100 * time.Millisecond
	// minListInterval is the shortest time between two listings of the pod's connections. After maxListAge,
	// the connections are listed again, even if some from the last listing are still open.
	minListInterval, maxListAge = 100 * time.Millisecond, time.Second
	// If the order requests a check of the server's progress, the severer lists the connections before each
	// batch. To limit its CPU use, it then sleeps listRestFactor times as long as the listing took. While it
	// may not close active connections, it lists them every progressCheckInterval.
	listRestFactor, progressCheckInterval = 2, 200 * time.Millisecond
	// targetCheckInterval is how often the severer checks that the pod is still the right one, and that no
	// Service routes to it. While a Service still does, divertCheckInterval applies.
	targetCheckInterval, divertCheckInterval = time.Second, 200 * time.Millisecond
	// targetCheckTTL is how long the result of a check stays valid while the API server doesn't answer. An
	// order that isn't renewed stays valid for the same time.
	targetCheckTTL = v1alpha1.SeverOrderGood
	// kernelRefusalRetryDelay is the wait after the kernel has refused a request.
	kernelRefusalRetryDelay = 10 * time.Second
	// maxSampledConns limits how many connections are kept in memory from one listing to the next.
	maxSampledConns = 20000
	// firstCheckTimeout limits the first check of the target pod. Later checks time out after
	// targetCheckInterval, because no connections are closed during a check.
	firstCheckTimeout = 5 * time.Second
)

// errFailoverEnded is the cause when a job ends because its Failover is over. If the severer itself stops,
// the next severer continues the job.
var errFailoverEnded = errors.New("the Failover is over")

// refusalError explains why no connections may be closed. reason is a reason of the condition Severing.
type refusalError struct{ reason, message string }

func (r refusalError) Error() string { return r.message }

// severCondition is the content of the condition Severing.
type severCondition struct {
	status          metav1.ConditionStatus
	reason, message string
}

// severJob closes connections for one Failover.
type severJob struct {
	severer     *Severer
	log         *slog.Logger
	failoverUID types.UID
	stop        func()
	wake        chan struct{} // buffered, with capacity 1

	mu       sync.Mutex
	failover *v1alpha1.Failover
	order    *v1alpha1.SeverOrder
	lease    orderLease

	// Only the goroutine of run uses the fields below.

	hasReceivedOrder   bool // true even if the order arrived before this process started
	limiter            tokenBucket
	target             severTarget
	targetCheckedAt    time.Time // last successful check
	lastCheckAttemptAt time.Time
	ns                 podSockets
	clientSample       reservoirSample[sockets.Socket]
	reconnectedConns   []sockets.Socket // clients that reconnected from an address in recentlyClosed; not in clientSample
	recentlyClosed     closedAddressSet
	listedAt           time.Time
	surplus            surplusState
	progress           progressTracker
	gentleDrain        gentleDrain
	retryAt            time.Time // do nothing before this time
	reporter           statusReporter
}

// newJob starts the job for a Failover. The caller holds s.mu.
func (s *Severer) newJob(fo *v1alpha1.Failover) *severJob {
	ctx, cancel := context.WithCancelCause(s.ctx)
	j := &severJob{
		severer: s, failoverUID: fo.UID, stop: func() { cancel(errFailoverEnded) }, wake: make(chan struct{}, 1), failover: fo, hasReceivedOrder: s.hasUnfinishedSevering(fo),
		log:      s.cfg.Logger.With("failover", fo.Namespace+"/"+fo.Name, "server", fo.Namespace+"/"+fo.Spec.Server),
		reporter: newStatusReporter(s.cluster, s.cfg.Node, fo),
	}
	if d := fo.Status.Severed; d != nil && d.Node == s.cfg.Node {
		j.reporter.desired.Severed = *d.DeepCopy()
		j.limiter.hasStarted = d.Connections > 0 // a previous severer process has already used the initial burst
		j.surplus.isSelectionFinal = d.Port != 0 // a previous severer process chose the connections to close, and its choice is lost
	}
	s.metrics.activeJobs.Inc()
	s.wg.Go(func() {
		defer s.metrics.activeJobs.Dec()
		j.run(ctx)
	})
	return j
}

// setFailover updates the job with the current Failover and its order.
func (j *severJob) setFailover(fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failover, j.order = fo, order
	if order == nil {
		j.lease.observeRenewal(nil, now)
	} else {
		j.lease.observeRenewal(&order.RenewedAt, now)
	}
	timing.Wake(j.wake)
}

// run closes connections as ordered until ctx ends. If the Failover is over by then, run writes the final
// status.
func (j *severJob) run(ctx context.Context) {
	var reports sync.WaitGroup
	reports.Go(func() { j.reporter.run(ctx, j.log) })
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
	j.mu.Lock()
	fo := j.failover
	j.mu.Unlock()
	isFailoverOver := errors.Is(context.Cause(ctx), errFailoverEnded)
	if n := int(j.reporter.writeFinalStatus(context.WithoutCancel(ctx), j.hasReceivedOrder, isFailoverOver, j.log)); n > 0 && isFailoverOver {
		j.log.Info("Finished closing connections", "connections", n)
		j.severer.cluster.emitSeveredEvent(fo, n)
	}
}

// closeNamespace closes the pod's network namespace, so that the namespace can end with the pod.
func (j *severJob) closeNamespace() {
	if j.ns != nil {
		_ = j.ns.Close() // the error doesn't matter, because nothing was written
	}
	j.progress = progressTracker{lastProgressAt: j.progress.lastProgressAt}
	j.ns, j.clientSample, j.targetCheckedAt, j.lastCheckAttemptAt, j.listedAt = nil, reservoirSample[sockets.Socket]{}, time.Time{}, time.Time{}, time.Time{}
}

// runStep does the work that is due, and returns the wait until the next step.
func (j *severJob) runStep(ctx context.Context, now time.Time) time.Duration {
	j.mu.Lock()
	fo, order, isOrderValid := j.failover, j.order, j.lease.isValid(now)
	j.mu.Unlock()
	if order == nil || !isOrderValid {
		if j.hasReceivedOrder {
			j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonSeveringEnded, "The controller no longer asks for it."})
		}
		j.closeNamespace()
		return targetCheckInterval
	}
	if !j.hasReceivedOrder {
		j.log.Info("Received an order to close connections", "pod", order.PodUID, "port", order.Port.String(),
			"clientsPerSecond", order.ClientsPerSecond, "firstWave", order.FirstWave)
	}
	j.hasReceivedOrder = true
	if wait := j.retryAt.Sub(now); wait > 0 {
		return wait
	}
	switch checked, err := j.refreshTarget(ctx, fo, order, now); {
	case err != nil:
		return j.handleError(ctx, err, now)
	case checked: // the check may have taken long, so first verify that the order is still valid
		return 0
	}
	if fo.Trims() {
		if err := j.closeSurplus(ctx, fo, order, now); err != nil {
			return j.handleError(ctx, err, now)
		}
		return minBatchInterval + rand.N(maxBatchJitter)
	}
	if err := j.listClients(ctx, order, now); err != nil {
		return j.handleError(ctx, err, now)
	}
	rest := listRestFactor * time.Since(now)
	closeConns, pause := j.closeWave, minBatchInterval
	if !j.canCloseActiveConns(order, now) {
		closeConns, pause = j.closeGently, progressCheckInterval
	}
	if err := closeConns(ctx, order, now); err != nil {
		return j.handleError(ctx, err, now)
	}
	if order.After != nil {
		pause = max(pause, rest)
	}
	return pause + rand.N(maxBatchJitter)
}

// refreshTarget checks the pod and opens its network namespace, unless the last check is recent. It reports
// whether it ran a check.
func (j *severJob) refreshTarget(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) (bool, error) {
	if !j.lastCheckAttemptAt.IsZero() && now.Sub(j.lastCheckAttemptAt) < targetCheckInterval {
		return false, nil
	}
	timeout, hasValidResult := firstCheckTimeout, !j.targetCheckedAt.IsZero() && now.Sub(j.targetCheckedAt) < targetCheckTTL
	if hasValidResult {
		timeout = targetCheckInterval
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t, err := j.severer.cluster.resolveTarget(ctx, fo, order)
	j.lastCheckAttemptAt = time.Now() // measure from the end of the check, or a slow check would be repeated at once
	var r refusalError
	switch {
	case err != nil && hasValidResult && !errors.As(err, &r):
		return true, nil // the previous check's result is still valid
	case err != nil:
		return false, err
	}
	if j.ns != nil && !slices.Equal(t.addresses, j.target.addresses) {
		j.closeNamespace() // the pod has a new network namespace
	}
	if j.ns == nil {
		ns, err := j.severer.openNamespace(ctx, t.addresses)
		if err != nil {
			return false, err
		}
		j.ns = ns
	}
	j.target, j.targetCheckedAt = t, j.lastCheckAttemptAt
	return true, nil
}

// listClients lists the connections of clients. If the order requests no progress check, it keeps the
// previous list until that is empty or old.
func (j *severJob) listClients(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	checksProgress := order.After != nil
	if age := now.Sub(j.listedAt); !checksProgress && !j.listedAt.IsZero() && (age < minListInterval || age < maxListAge && len(j.clientSample.items) > 0) {
		return nil
	}
	size := int(order.ClientsPerSecond) + 1
	if !j.limiter.hasStarted {
		size += int(order.FirstWave)
	}
	j.clientSample, j.reconnectedConns = reservoirSample[sockets.Socket]{capacity: min(size, maxSampledConns)}, nil
	j.progress.beginScan(now)
	j.gentleDrain.beginScan(order, now)
	observerConns := 0
	err := j.ns.List(ctx, sockets.Query{LocalPort: j.target.port, WithTCPInfo: checksProgress}, func(s sockets.Socket) error {
		if !j.target.isExternalClient(s) {
			return nil
		}
		observer := j.target.observerAddresses[s.Remote.Addr().WithZone("")]
		reused := j.progress.observe(s, !observer, now)
		switch {
		case observer:
			observerConns++
		case j.recentlyClosed.contains(s.Remote):
			j.reconnectedConns = append(j.reconnectedConns, s)
		default:
			j.clientSample.offer(s)
			j.gentleDrain.addCandidate(s, reused, now)
		}
		return nil
	})
	if err != nil {
		return err
	}
	j.listedAt = now
	// The message is set only once, because the number of connected observers changes all the time.
	if j.clientSample.offered == 0 && !j.reporter.hasReason(v1alpha1.ReasonNoneLeft) {
		j.reporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoneLeft, noClientsLeftMessage(j.target.port, observerConns)})
	}
	return nil
}

// noClientsLeftMessage returns the condition's message for a pod without clients. It mentions connections
// from observers' addresses, because a client that shares such an address, for example a node's, is never
// disconnected.
func noClientsLeftMessage(port uint16, observerConns int) string {
	if observerConns == 0 {
		return fmt.Sprintf("No clients are connected to port %d.", port)
	}
	return fmt.Sprintf("No clients are connected to port %d. Open connections from addresses of observers: %d.", port, observerConns)
}

// isExternalClient reports whether a connection is from outside the pod.
func (t *severTarget) isExternalClient(s sockets.Socket) bool {
	remote := s.Remote.Addr().WithZone("")
	if s.State != sockets.Established || s.Local.Port() != t.port ||
		remote.IsLoopback() || s.Local.Addr().IsLoopback() || remote == s.Local.Addr().WithZone("") {
		return false
	}
	for _, own := range t.addresses {
		if remote == own {
			return false
		}
	}
	return true
}

// closeWave closes as many connections as the rate limit allows, and reports how many remain. Some
// connections are very short, such as probes of the kubelet. If one ends by itself, it no longer counts as
// remaining. Connections in reconnectedConns don't count against the rate limit.
func (j *severJob) closeWave(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	closed, gone := 0, 0
	for _, s := range j.reconnectedConns {
		switch err := j.ns.Destroy(ctx, s); {
		case err == nil:
			closed++
		case !errors.Is(err, sockets.ErrGone):
			return err
		}
	}
	reconnected := closed
	j.reconnectedConns = nil
	defer func() {
		j.clientSample.offered -= closed - reconnected + gone
		j.limiter.consume(closed - reconnected)
		j.recordWave(closed, j.clientSample.offered, now)
	}()
	if len(j.clientSample.items) == 0 {
		return nil // save the initial burst until there are clients to close
	}
	allowed := j.limiter.refill(now, float64(order.ClientsPerSecond), int(order.FirstWave))
	closedNow, gone, err := j.closeConnections(ctx, &j.clientSample.items, allowed, now)
	closed += closedNow
	return err
}

// closeConnections closes up to limit connections, and removes them from the list. gone is how many had ended
// by themselves.
func (j *severJob) closeConnections(ctx context.Context, list *[]sockets.Socket, limit int, now time.Time) (closed, gone int, err error) {
	for closed < limit && len(*list) > 0 {
		last := len(*list) - 1
		s := (*list)[last]
		*list = (*list)[:last]
		err := j.ns.Destroy(ctx, s)
		switch {
		case err == nil:
			closed++
			j.recentlyClosed.add(s.Remote, now)
		case errors.Is(err, sockets.ErrGone):
			gone++
		default:
			return closed, gone, err
		}
	}
	return closed, gone, nil
}

// recordWave records the counts of a batch in the metrics and the status. If connections were closed, it also
// sets the condition Severing to True.
func (j *severJob) recordWave(closed, remaining int, now time.Time) {
	j.recordCounts(closed, remaining, now)
	if closed > 0 {
		j.reporter.setCondition(severCondition{metav1.ConditionTrue, v1alpha1.ReasonSevering,
			fmt.Sprintf("Closing client connections to port %d.", j.target.port)})
	}
}

// recordCounts adds the closed connections to the metrics and the status, and sets how many remain.
func (j *severJob) recordCounts(closed, remaining int, now time.Time) {
	j.severer.metrics.closedTotal.Add(float64(closed))
	at := metav1.NewMicroTime(now)
	j.reporter.updateCounts(func(d *v1alpha1.Severed) {
		d.Port, d.Remaining = int32(j.target.port), int32(remaining)
		if closed == 0 {
			return
		}
		d.Connections += int32(closed)
		d.LastAt = &at
		if d.FirstAt == nil {
			d.FirstAt = &at
		}
	})
}

// handleError reports in the condition why no connections are closed, and returns the wait until the next
// attempt.
func (j *severJob) handleError(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return 0
	}
	var r refusalError
	wait := targetCheckInterval
	switch {
	case errors.As(err, &r):
		if r.reason == v1alpha1.ReasonNotDiverted {
			wait = divertCheckInterval
		}
	case errors.Is(err, sockets.ErrNoNamespace), errors.Is(err, sockets.ErrAmbiguousNamespace):
		r = refusalError{v1alpha1.ReasonNoNamespace, err.Error()}
	case errors.Is(err, sockets.ErrNotPermitted):
		r, wait = refusalError{v1alpha1.ReasonNotPermitted, err.Error()}, kernelRefusalRetryDelay
	case errors.Is(err, sockets.ErrUnsupported):
		r, wait = refusalError{v1alpha1.ReasonNotSupported, err.Error()}, kernelRefusalRetryDelay
	default:
		r = refusalError{v1alpha1.ReasonSeveringFailed, err.Error()}
	}
	if j.reporter.setCondition(severCondition{metav1.ConditionFalse, r.reason, r.message}) {
		j.severer.metrics.countRefusal(r.reason)
		j.log.Warn("Not closing connections", "reason", r.reason, "error", err)
	}
	j.closeNamespace()
	j.retryAt = now.Add(wait)
	return wait
}
