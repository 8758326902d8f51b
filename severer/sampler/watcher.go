package sampler

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/backend"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// A quick scan checks the accept queue and a few connections, which is cheap. A full scan lists all
	// connections of the pod. It is expensive, because the kernel searches a table of the whole node. Full
	// scans run at the start, when a quick scan finds waiting connections or data, once in an unusual silence,
	// and now and then to count connections.
	//
	// quickScanInterval is the time between two quick scans. While input waits for the pod, full scans run every
	// minConnCountInterval. They run every backlogFullScanInterval if the next scan may change a decision.
	quickScanInterval, backlogFullScanInterval = time.Second, 500 * time.Millisecond
	// With over manySockets, the scans of a pod in known trouble would take the processor from its handovers. They then
	// run every quickScanInterval.
	manySockets = 2000
	// The sampler counts a pod's connections with full scans. The interval between them starts at
	// minConnCountInterval and doubles up to maxConnCountInterval. If the quick scan's sample shows no work
	// and has lost connections, the next full scan runs after shortConnRecountDelay.
	minConnCountInterval, shortConnRecountDelay, maxConnCountInterval = 2 * time.Second, 5 * time.Second, 30 * time.Second
	// The next count of a pod's connections is postponed if the number of sockets in its namespace has
	// changed by less than a tenth, and the pod has sent data within recentWorkWindow. Each
	// postponement lasts shortConnRecountDelay, until the last count is maxConnCountAge old.
	maxConnCountAge, recentWorkWindow = 5 * time.Minute, 15 * time.Second
	// Watchers wake up only at multiples of wakeupGranularity, because waking several at the same time costs
	// less CPU.
	wakeupGranularity = 100 * time.Millisecond
	// namespaceReopenDelay is the wait before the next attempt to find a pod's network namespace. It also
	// applies if nothing listens in the namespace, because the pod may have a new one.
	namespaceReopenDelay = 10 * time.Second
	// kernelRefusalRetryDelay is the wait after the kernel has refused a request.
	kernelRefusalRetryDelay = time.Minute
	// A change in a pod's connection count is large if it is at least minLargeConnCountChange and at least
	// 1/largeCountChangeDivisor of the reported count. Large changes are reported at most every
	// largeConnChangeReportInterval, and others at most every smallConnChangeReportInterval.
	largeCountChangeDivisor, minLargeConnCountChange             = wire.LargeCountChangeDivisor, 10
	largeConnChangeReportInterval, smallConnChangeReportInterval = 5 * time.Second, 30 * time.Second

	waitForever time.Duration = math.MaxInt64
)

// podSockets gives access to the sockets in the network namespace of a pod.
type podSockets interface {
	podconns.Namespace
	NamespaceInode() (uint64, error)
	Refresh(ctx context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error
	CountInUse() (int, error)
	CountRequests(outcomes.Target) (outcomes.Tap, error)
	Close() error
}

// podWatcher observes the sockets and cgroups of one pod. Only one goroutine uses it.
type podWatcher struct {
	target            Target
	source            *timing.Source // nil, except in the simulator
	handover          handoverReader
	requestMetrics    *requestMetrics      // may be nil
	traffic           *nodeTraffic         // may be nil
	movable           *prometheus.GaugeVec // may be nil
	openNamespace     func(ctx context.Context, addresses []netip.Addr) (podSockets, error)
	observerAddresses func() map[netip.Addr]bool
	followed          *followedPods // may be nil
	nodeSources       sockets.Sources
	// hasMissedStart is outcomes.Counter.HasMissedStart. It may be nil.
	hasMissedStart func(local, client netip.AddrPort) bool
	// isMovingClients reports whether clients of the Presence are being moved. Then all connections are
	// counted every minConnCountInterval, and each change is reported.
	isMovingClients func() bool
	// isPodSuspect reports whether the status of the pod is Suspect or worse.
	isPodSuspect func() bool
	// doesControllerNeedScans reports whether the controller needs this watcher's scans to decide the
	// pod's state. When that becomes true, a signal on wake makes the watcher scan at once.
	doesControllerNeedScans func() bool
	wake                    chan struct{}
	// openCgroups opens the cgroups of the pod. It is nil if this node's cgroups can't be read.
	openCgroups func(Target) (cgroupReader, error)
	// findProcesses returns the processes in a network namespace. It is nil if they can't be read.
	findProcesses func(namespaceInode uint64) hungprocess.Processes
	publish       func(wire.Observation)
	history       *history // may be nil
	log           *slog.Logger
	onFullScan    func() // counts a full scan in the metrics
	// onWakeup is called whenever the watcher wakes up. due is the scheduled time.
	onWakeup func(due, now time.Time)

	cgroups             cgroupState
	failoverLikelySince time.Time // when a failover of the pod first seemed likely; zero if none is likely
	nextSocketScanAt    time.Time
	podSockets          podSockets // nil if the namespace isn't open
	namespaceOpenedAt   time.Time
	// nextConnCountAt is the deadline for the next full scan, which is connCountInterval after the last one.
	nextConnCountAt   time.Time
	connCountInterval time.Duration
	lastFullScanAt    time.Time
	lastSocketCount   int // sockets in the namespace at the last full scan; negative if unknown
	sample            connSample
	connLister        podconns.Lister
	stuckFinder       stuckConnFinder
	meter             meter.Meter
	stopCheck         hungprocess.StopCheck
	// mayBeStopped is true from a quick scan that has found a stopped process, until the next full scan.
	mayBeStopped bool
	causeFinder  causeFinder
	// listeners, waits, backendStall, clients and movableCounts are from the last full scan.
	listeners     podconns.Listeners
	waits         meter.Waits
	backendStall  backend.Stall
	clients       clientCounts
	movableCounts movableCounts
	// probeUnansweredFor is how long an observer's probe request had waited at the last full scan, or zero if
	// none was waiting.
	probeUnansweredFor time.Duration
	// lastReportedObservation is the last published observation. connCountChangedAt is when its number of connections
	// last changed.
	lastReportedObservation wire.Observation
	connCountChangedAt      time.Time
	busyConns               podconns.BusyCounter
	waitReport              waitReport
	cpuLoad                 cpuLoad
	queueShare              queueShare
	sessions                sessionWatch
	callers                 callerList
	requests                requestState
	podTap                  podTap
	pinnedCallers           *pinnedCallers
}

// run observes the pod until ctx ends. The caller then closes the tap, or passes it on.
func (w *podWatcher) run(ctx context.Context) {
	defer w.closeNamespace()
	defer w.cgroups.closeReader()
	if w.target.handsOver && w.target.Refused == "" {
		// A new pod can get clients before the first scan. After an error, that scan tries again and reports it.
		_ = w.enterPod(ctx, w.source.Now())
	}
	due := w.start()
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	for {
		isWoken := false
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
			isWoken = true
		case <-timer.C:
		}
		due = w.step(ctx, due, isWoken)
		if due.IsZero() {
			<-ctx.Done()
			return
		}
		timer.Reset(time.Until(due))
	}
}

// start returns when the first step is due. That time is random, to spread the scans of the pods.
func (w *podWatcher) start() time.Time {
	return roundDownWakeupTime(w.source.Now().Add(wakeupGranularity + w.source.DurationN(quickScanInterval)))
}

// step runs the scans that are due, and returns when the next step is due. Zero means never. isWoken is true
// after a signal on wake.
func (w *podWatcher) step(ctx context.Context, due time.Time, isWoken bool) time.Time {
	if isWoken {
		w.nextSocketScanAt = time.Time{}
	}
	now := w.source.Now()
	w.onWakeup(due, now)
	wait := w.runDueScans(ctx, now)
	if wait == waitForever {
		return time.Time{}
	}
	return roundDownWakeupTime(w.source.Now().Add(w.source.Jitter(wait, 0.1)))
}

// roundDownWakeupTime rounds t down to a multiple of wakeupGranularity.
func roundDownWakeupTime(t time.Time) time.Time {
	return t.Add(-time.Duration(t.UnixNano() % int64(wakeupGranularity)))
}

// runDueScans reads the cgroups and sockets as needed, reports changes, and returns the wait until the next
// call.
func (w *podWatcher) runDueScans(ctx context.Context, now time.Time) time.Duration {
	cgroupWait := w.readCgroups(now)
	w.readRequests(now)
	w.measureCPULoad(now)
	backendWait := w.followSilence(ctx, now)
	w.setFailoverLikely(now, w.cgroups.pressure.NeedsRecheck || w.isPodSuspect())
	// The watcher may have woken up only for the cgroups, the processes or the backends, which can need more frequent
	// readings than the sockets. In that case, skip the sockets until they are nearly due.
	if wait := w.nextSocketScanAt.Sub(now); min(cgroupWait, backendWait) == waitForever && !w.stuckFinder.hasSuspect || wait < quickScanInterval/4 {
		w.nextSocketScanAt = now.Add(w.scanSockets(ctx, now))
	}
	w.pinnedCallers.update(ctx, now, &w.target, w.waits.Unread > 0 || w.waitReport.count > 0)
	processWait := min(w.findStuckConns(ctx, now), w.findHangCause(ctx, now))
	if w.podSockets != nil {
		w.updateWaitReport(now)
		w.shareHistory(now)
	}
	if last := &w.lastReportedObservation; last.Result != "" && w.haveReadingsChangedSince(last) {
		w.reportObservation(*last, now)
	}
	return min(cgroupWait, backendWait, processWait, w.nextSocketScanAt.Sub(now))
}

// haveReadingsChangedSince reports whether the readings of cgroups, processes or requests differ from an observation.
func (w *podWatcher) haveReadingsChangedSince(o *wire.Observation) bool {
	current := *o
	w.copyReadingsTo(&current)
	return wire.FindingsDiffer(*o, current)
}

// copyReadingsTo sets the readings of cgroups, processes and requests in an observation. It runs at every wake-up, so
// it leaves out Pressure.Detail, which would allocate.
func (w *podWatcher) copyReadingsTo(o *wire.Observation) {
	o.Pressure, o.Load = wire.ResourcePressure{Kind: string(w.cgroups.pressure.Kind)}, w.cpuLoad.reported
	o.Stuck, o.Hang = w.stuckFinder.found, w.causeFinder.findings()
	o.WaitingConnections, o.Waits = w.waitReport.count, w.waitReport.ClientWaits
	o.Requests, o.CannotCountRequests = w.requests.reported, w.requests.problem
	o.HasRecentResets = w.followed.hasResetWithin(w.target.UID, policy.SessionMoveMemory)
	callers := w.pinnedCallers.findings(&w.target)
	o.HasPinnedCallers, o.HasDirectHTTP2Callers, o.CannotTellOrigins = callers.hasPinned, callers.hasHTTP2, callers.problem
}

// scanSockets runs a quick or a full scan, and returns the wait until the next one.
func (w *podWatcher) scanSockets(ctx context.Context, now time.Time) time.Duration {
	if w.target.Refused != "" {
		w.reportSocketsUnreadable(w.target.Refused, now)
		return waitForever
	}
	if w.podSockets != nil && !now.Before(w.nextConnCountAt) && w.canSkipConnCount(now) {
		w.nextConnCountAt = now.Add(shortConnRecountDelay)
	}
	if !w.isFullScanDue(now) {
		switch needsFullScan, err := w.runQuickScan(ctx, now); {
		case err != nil:
			return w.handleScanError(ctx, err, now)
		case needsFullScan:
		case w.sample.hadInput:
			return meter.PromptTime + wakeupGranularity
		default:
			return quickScanInterval
		}
	}
	if err := w.runFullScan(ctx, now); err != nil {
		return w.handleScanError(ctx, err, now)
	}
	w.noteQueue(now, w.waits.HasQueue)
	w.reportScanResult(now)
	if !w.needsContinuousScans() {
		w.meter.Rest()
	}
	w.lastFullScanAt, w.lastSocketCount = now, w.socketCount()
	w.connCountInterval = min(max(2*w.connCountInterval, minConnCountInterval), maxConnCountInterval)
	w.nextConnCountAt = now.Add(w.connCountInterval)
	if w.busyConns.NeedsEarlyScan() {
		w.nextConnCountAt = now.Add(min(w.connCountInterval, shortConnRecountDelay))
	}
	switch {
	case len(w.listeners.Inodes) == 0 && now.Sub(w.namespaceOpenedAt) >= namespaceReopenDelay:
		w.closeNamespace()
	case w.lastSocketCount > manySockets && (w.waits.IsNotReading || w.waits.IsBacklogged):
	case w.waits.IsUrgent, w.doesControllerNeedScans():
		return backlogFullScanInterval
	}
	return quickScanInterval
}

// canSkipConnCount reports whether counting the connections again would probably give nearly the same number.
func (w *podWatcher) canSkipConnCount(now time.Time) bool {
	if w.connCountInterval < maxConnCountInterval || now.Sub(w.lastFullScanAt) >= maxConnCountAge || now.Sub(w.sample.lastSendAt) > recentWorkWindow || w.lastSocketCount < 0 || !w.busyConns.IsSettled() {
		return false
	}
	if w.stuckFinder.hasSeveralProcesses() { // the scan may also find a connection that waits for a hung process
		return false
	}
	if w.movableCounts.tooOld > 0 { // a client that reconnects doesn't change the number of sockets
		return false
	}
	n := w.socketCount()
	return n >= 0 && max(n-w.lastSocketCount, w.lastSocketCount-n)*largeCountChangeDivisor <= w.lastSocketCount
}

// socketCount returns the number of sockets in the namespace, or -1 if it isn't known.
func (w *podWatcher) socketCount() int {
	n, err := w.podSockets.CountInUse()
	if err != nil {
		return -1 // without a socket count, connection counts are never skipped
	}
	return n
}

// handleScanError reports why the sampler can't observe the pod, and returns the wait until the next
// attempt.
func (w *podWatcher) handleScanError(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return waitForever
	}
	w.closeNamespace()
	if errors.Is(err, sockets.ErrNoNamespace) {
		w.closeTap()
	}
	w.reportSocketsUnreadable(err.Error(), now)
	if errors.Is(err, sockets.ErrNotPermitted) || errors.Is(err, sockets.ErrUnsupported) {
		return kernelRefusalRetryDelay
	}
	return namespaceReopenDelay
}

func (w *podWatcher) closeNamespace() {
	w.stopCounting()
	w.forgetMovable()
	w.traffic.setCount(w.target.PodKey, connCount{})
	if w.podSockets != nil {
		_ = w.podSockets.Close() // the error doesn't matter, because nothing was written
	}
	w.podSockets, w.connLister, w.stuckFinder = nil, podconns.Lister{}, stuckConnFinder{}
	w.listeners, w.waits = podconns.Listeners{}, meter.Waits{} // the next namespace may hold another process
	w.waitReport, w.callers, w.backendStall = waitReport{}, callerList{}, backend.Stall{}
	w.queueShare = queueShare{}
	w.history.set(w.target.UID, podHistory{})
}

func (w *podWatcher) reportScanResult(now time.Time) {
	o := w.newObservation(w.describeScan())
	counts := w.clientCountsToReport(now)
	o.Connections, o.OtherPortConnections = &counts.onMainPort, counts.onOtherPorts
	w.updateWaitReport(now)
	w.waitReport.HoldsSuspect = w.holdsSuspect()
	o.CannotHandOver = w.handoverProblem()
	if o.CannotHandOver == "" {
		o.UnmovableConnections = unmovableToReport(w.lastReportedObservation.UnmovableConnections, w.movableCounts.tooOld)
		o.AreClientsMovable = w.movableCounts.areAllMovable() && !w.pinnedCallers.findings(&w.target).hasPinned
	}
	o.HasMostlySessions = w.movableCounts.hasMostlySessions(w.lastReportedObservation.HasMostlySessions)
	o.BusyConnections = w.busyConns.FinishScan(now, w.isMovingClients())
	w.reportObservation(o, now)
}

// handoverProblem says why failover.handover wouldn't work. It is empty if that works, or is off.
func (w *podWatcher) handoverProblem() string {
	switch err := w.handover.Problem(w.target.UID); {
	case !w.target.handsOver:
	case err != nil:
		return err.Error()
	case w.connLister.HasSidecar():
		return "its connections end at the proxy of a service mesh"
	}
	return ""
}

// clientCountsToReport returns the counts of the last full scan, or the reported ones if the change can wait.
func (w *podWatcher) clientCountsToReport(now time.Time) clientCounts {
	if last := w.lastReportedObservation; last.Connections != nil {
		reported, since := clientCounts{*last.Connections, last.OtherPortConnections}, now.Sub(w.connCountChangedAt)
		isDue := w.needsExactConnCounts(now) || shouldReportConnCount(reported.onMainPort, w.clients.onMainPort, since) || shouldReportConnCount(reported.onOtherPorts, w.clients.onOtherPorts, since)
		if reported == w.clients || !isDue {
			return reported
		}
	}
	w.connCountChangedAt = now
	return w.clients
}

// isConnCountOutdated reports whether the last full scan found a large change in the number of connections that isn't
// reported yet.
func (w *podWatcher) isConnCountOutdated() bool {
	reported := w.lastReportedObservation.Connections
	return reported != nil && shouldReportConnCount(*reported, w.clients.onMainPort, largeConnChangeReportInterval)
}

// shouldReportConnCount reports whether to report a new number of connections. since is the time since the
// last one was reported.
func shouldReportConnCount(reported, count int, since time.Duration) bool {
	change := max(reported-count, count-reported)
	return since >= smallConnChangeReportInterval || since >= largeConnChangeReportInterval && change >= minLargeConnCountChange && change*largeCountChangeDivisor >= reported
}

// setFailoverLikely records whether the pod's clients may have to be moved soon.
func (w *podWatcher) setFailoverLikely(now time.Time, isLikely bool) {
	if isLikely && w.failoverLikelySince.IsZero() {
		w.failoverLikelySince = now
	} else if !isLikely && now.Sub(w.failoverLikelySince) >= maxConnCountInterval {
		w.failoverLikelySince = time.Time{}
	}
}

// needsExactConnCounts reports whether to report each change in the number of connections. That applies while clients
// are being moved. It also does early in a lag of sessions, because the count decides how many of them must reconnect.
func (w *podWatcher) needsExactConnCounts(now time.Time) bool {
	return w.isMovingClients() || now.Sub(w.sessions.lag.Since()) < 2*maxConnCountInterval
}

// needsFrequentConnCounts reports whether to count all connections every minConnCountInterval. That also applies briefly
// after a move first seems likely, so that a Failover starts with a correct count.
func (w *podWatcher) needsFrequentConnCounts(now time.Time) bool {
	return w.needsExactConnCounts(now) || !w.failoverLikelySince.IsZero() && now.Sub(w.failoverLikelySince) < shortConnRecountDelay
}

func (w *podWatcher) reportSocketsUnreadable(why string, now time.Time) {
	w.reportObservation(w.newObservation(wire.ProbeSocketsUnreadable, why), now)
}

func (w *podWatcher) newObservation(result wire.ProbeResult, detail string) wire.Observation {
	o := wire.Observation{Result: result, Detail: detail, Incarnation: string(w.target.UID)}
	if len(w.target.Addresses) > 0 {
		o.Address = net.JoinHostPort(w.target.Addresses[0].String(), strconv.Itoa(int(w.target.Port)))
	}
	return o
}

// reportObservation adds the readings of cgroups, processes and requests to an observation, publishes it, and logs
// changes.
func (w *podWatcher) reportObservation(o wire.Observation, now time.Time) {
	w.copyReadingsTo(&o)
	o.Callers = w.callersToReport()
	if o.Stuck.Process != "" && o.Stuck.Process != w.lastReportedObservation.Stuck.Process {
		w.log.Info("Connections wait for a hung process", "server", w.target.PodKey, "connections", o.Stuck.Count, "detail", o.Stuck.Process)
	}
	if o.Pressure.Kind != "" {
		o.Pressure.Detail = w.cgroups.pressure.String()
	}
	if o.Pressure.Kind != w.lastReportedObservation.Pressure.Kind {
		w.log.Info("What keeps a server from running changed", "server", w.target.PodKey, "kind", o.Pressure.Kind, "detail", o.Pressure.Detail)
	}
	changed := o.Result != w.lastReportedObservation.Result
	o.Since = w.lastReportedObservation.Since
	if changed || o.Result == wire.ProbeSocketsUnreadable && o.Detail != w.lastReportedObservation.Detail {
		o.Since = now
	}
	if changed && (o.Result != wire.ProbeOK || w.lastReportedObservation.Result != "") {
		w.log.Info("What the kernel reports on a server changed", "server", w.target.PodKey, "word", o.Result, "detail", o.Detail)
	}
	w.lastReportedObservation = o
	w.publish(o)
}
