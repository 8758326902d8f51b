package sampler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A quick scan checks the accept queue and a few connections, which is cheap. A full scan lists all
	// connections of the server. It is expensive, because the kernel searches a table of the whole node. Full
	// scans run at the start, when a quick scan finds waiting connections or data, and now and then to count
	// connections.
	//
	// quickScanInterval is the time between two quick scans. If one finds unread data, the next follows after
	// quickRescanDelay, because the server may read the data at once. fastScanInterval is the time between
	// full scans while connections or data are waiting for the server.
	quickScanInterval, quickRescanDelay, fastScanInterval = time.Second, 200 * time.Millisecond, 500 * time.Millisecond
	// To count connections, the second full scan follows minRecountInterval after the first. The interval
	// then doubles up to maxRecountInterval. If all sampled connections have ended, the next full scan
	// follows after shortRecountDelay.
	minRecountInterval, shortRecountDelay, maxRecountInterval = 2 * time.Second, 5 * time.Second, 30 * time.Second
	// A recount is postponed if the number of sockets in the namespace has changed by less than a tenth, and
	// quick scans have seen the server read within recentReadWindow. It is postponed by shortRecountDelay at
	// a time, until the last count is maxCountAge old.
	maxCountAge, recentReadWindow = 5 * time.Minute, 15 * time.Second
	// Watchers wake up only at multiples of wakeupAlignment, because waking several at the same time costs
	// less CPU.
	wakeupAlignment = 100 * time.Millisecond
	// maxSampledConns is the number of connections that a quick scan checks.
	maxSampledConns = 8
	// reopenRetryDelay is the wait before the next attempt to find a pod's network namespace. It also
	// applies if nothing listens in the namespace, because the pod may have a new one.
	reopenRetryDelay = 10 * time.Second
	// kernelRefusalRetryDelay is the wait after the kernel has refused a request.
	kernelRefusalRetryDelay = time.Minute
	// A new connection count is reported at most every largeChangeReportInterval if it differs by at least
	// 1/countChangeDivisor and by minCountChange. Otherwise it is reported at most every
	// smallChangeReportInterval.
	countChangeDivisor, minCountChange                   = 10, 10
	largeChangeReportInterval, smallChangeReportInterval = 5 * time.Second, 30 * time.Second

	waitForever time.Duration = math.MaxInt64
)

// podSockets gives access to the sockets in the network namespace of a pod.
type podSockets interface {
	List(ctx context.Context, q sockets.Query, visit func(sockets.Socket) error) error
	Refresh(ctx context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error
	CountInUse() (int, error)
	Close() error
}

// serverWatcher observes the sockets and cgroups of one server. Only one goroutine uses it.
type serverWatcher struct {
	target            Target
	openNamespace     func(ctx context.Context, addresses []netip.Addr) (podSockets, error)
	observerAddresses func() map[netip.Addr]bool
	// isMovingClients reports whether clients of the Presence are being moved. Then all connections are
	// counted every minRecountInterval, and each change is reported.
	isMovingClients func() bool
	// isSuspect reports whether the status of the server is Suspect or worse.
	isSuspect func() bool
	// isEvidenceNeeded reports whether the controller needs this watcher's scans to judge the server. wake
	// signals when it becomes true, so that the watcher scans at once.
	isEvidenceNeeded func() bool
	wake             chan struct{}
	// openCgroups opens the cgroups of the pod. It is nil if this node's cgroups can't be read.
	openCgroups func(Target) (cgroupReader, error)
	publish     func(wire.Observation)
	log         *slog.Logger
	onFullScan  func() // counts a full scan in the metrics
	// onWakeup is called whenever the watcher wakes up. due is the scheduled time.
	onWakeup func(due, now time.Time)

	cgroups           cgroupState
	atRiskSince       time.Time // when it first seemed that clients may have to be moved; zero if there is no such risk
	nextSocketScanAt  time.Time
	ns                podSockets // nil if the namespace isn't open
	namespaceOpenedAt time.Time
	healthTracker     *sockethealth.Tracker
	// pendingFullScans is the number of full scans still to run because connections or data are waiting for
	// the server. A quick scan requests two, because the first still sees the reads from before the server
	// stopped. nextCountAt is the latest time for the next full scan. recountInterval is the time from the
	// last full scan to nextCountAt.
	pendingFullScans int
	nextCountAt      time.Time
	recountInterval  time.Duration
	lastFullScanAt   time.Time
	lastSocketCount  int // sockets in the namespace at the last full scan; negative if unknown
	quickScan        quickScan
	// probeUnansweredFor is how long an observer's probe request had waited at the last full scan, or zero if
	// none was waiting.
	probeUnansweredFor time.Duration
	// lastReported is the last published observation. countChangedAt is when its number of connections last
	// changed.
	lastReported   wire.Observation
	countChangedAt time.Time
}

// run observes the server until ctx ends.
func (w *serverWatcher) run(ctx context.Context) {
	w.resetHealthTracker()
	defer w.closeNamespace()
	defer w.cgroups.closeReader()
	due := alignWakeup(time.Now().Add(wakeupAlignment + rand.N(quickScanInterval))) // spread the first scans of the servers over time
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
			w.nextSocketScanAt = time.Time{}
		case <-timer.C: // the timer was set to fire at due
		}
		now := time.Now()
		w.onWakeup(due, now)
		wait := w.runDueScans(ctx, now)
		if wait == waitForever {
			<-ctx.Done()
			return
		}
		due = alignWakeup(time.Now().Add(timing.Jitter(wait, 0.1)))
		timer.Reset(time.Until(due))
	}
}

// alignWakeup rounds t down to a multiple of wakeupAlignment.
func alignWakeup(t time.Time) time.Time {
	return t.Add(-time.Duration(t.UnixNano() % int64(wakeupAlignment)))
}

func (w *serverWatcher) resetHealthTracker() {
	w.healthTracker = sockethealth.NewTracker(w.target.Window)
}

// runDueScans reads the cgroups and sockets as needed, reports changes, and returns the wait until the next
// call.
func (w *serverWatcher) runDueScans(ctx context.Context, now time.Time) time.Duration {
	cgroupWait := w.readCgroups(now)
	w.updateAtRisk(now, w.cgroups.pressure.NeedsRecheck || w.isSuspect())
	// The cgroups may need more frequent readings than the sockets. In that case, skip the sockets until they
	// are nearly due.
	if wait := w.nextSocketScanAt.Sub(now); cgroupWait == waitForever || wait < quickScanInterval/4 {
		w.nextSocketScanAt = now.Add(w.scanSockets(ctx, now))
	}
	if w.lastReported.Result != "" && (w.lastReported.Pressure.Kind != string(w.cgroups.pressure.Kind) || w.lastReported.Load != w.cgroups.loadPercent) {
		w.reportObservation(w.lastReported, now)
	}
	return min(cgroupWait, w.nextSocketScanAt.Sub(now))
}

// scanSockets runs a quick or a full scan, and returns the wait until the next one.
func (w *serverWatcher) scanSockets(ctx context.Context, now time.Time) time.Duration {
	if w.target.Refused != "" {
		w.reportUnreadable(w.target.Refused, now)
		return waitForever
	}
	if w.ns != nil && !now.Before(w.nextCountAt) && w.canSkipRecount(now) {
		w.nextCountAt = now.Add(shortRecountDelay)
	}
	isEvidenceNeeded := w.isEvidenceNeeded()
	if w.ns != nil && !isEvidenceNeeded && w.pendingFullScans == 0 && now.Before(w.nextCountAt) && (now.Sub(w.lastFullScanAt) < minRecountInterval || !w.needsFrequentCounts(now)) {
		sampledBefore := len(w.quickScan.sampled)
		wait, err := w.quickScan.scanSockets(ctx, w.ns, w.target.Port, now)
		if err != nil {
			return w.handleScanError(ctx, err, now)
		}
		if soon := now.Add(shortRecountDelay); sampledBefore > 0 && len(w.quickScan.sampled) == 0 && soon.Before(w.nextCountAt) {
			w.nextCountAt = soon
		}
		if wait > 0 {
			return wait
		}
		w.pendingFullScans = 2
	}
	result, err := w.runFullScan(ctx, now)
	if err != nil {
		return w.handleScanError(ctx, err, now)
	}
	w.reportScanResult(result, now)
	if w.pendingFullScans = max(w.pendingFullScans-1, 0); result.NeedsRecheck {
		w.pendingFullScans = max(w.pendingFullScans, 1)
	}
	w.lastFullScanAt, w.lastSocketCount = now, w.socketCount()
	w.recountInterval = min(max(2*w.recountInterval, minRecountInterval), maxRecountInterval)
	w.nextCountAt = now.Add(w.recountInterval)
	switch {
	case result.State == sockethealth.Closed && now.Sub(w.namespaceOpenedAt) >= reopenRetryDelay:
		w.closeNamespace()
	case w.pendingFullScans > 0, isEvidenceNeeded:
		return fastScanInterval
	}
	return quickScanInterval
}

// canSkipRecount reports whether counting the connections again would probably give nearly the same number.
func (w *serverWatcher) canSkipRecount(now time.Time) bool {
	if w.recountInterval < maxRecountInterval || now.Sub(w.lastFullScanAt) >= maxCountAge || now.Sub(w.quickScan.lastReadAt) > recentReadWindow || w.lastSocketCount < 0 {
		return false
	}
	n := w.socketCount()
	return n >= 0 && max(n-w.lastSocketCount, w.lastSocketCount-n)*countChangeDivisor <= w.lastSocketCount
}

// socketCount returns the number of sockets in the namespace, or -1 if it isn't known.
func (w *serverWatcher) socketCount() int {
	n, err := w.ns.CountInUse()
	if err != nil {
		return -1 // recounts are then never postponed
	}
	return n
}

// handleScanError reports why the sampler can't observe the server, and returns the wait until the next
// attempt.
func (w *serverWatcher) handleScanError(ctx context.Context, err error, now time.Time) time.Duration {
	if ctx.Err() != nil {
		return waitForever
	}
	w.closeNamespace()
	w.reportUnreadable(err.Error(), now)
	if errors.Is(err, sockets.ErrNotPermitted) || errors.Is(err, sockets.ErrUnsupported) {
		return kernelRefusalRetryDelay
	}
	return reopenRetryDelay
}

func (w *serverWatcher) closeNamespace() {
	if w.ns != nil {
		_ = w.ns.Close() // the error doesn't matter, because nothing was written
	}
	w.ns = nil
	w.resetHealthTracker() // the next namespace may hold another server process, so drop the history
}

// runFullScan lists all sockets of the server's port. It opens the network namespace if needed.
func (w *serverWatcher) runFullScan(ctx context.Context, now time.Time) (sockethealth.ScanResult, error) {
	if w.ns == nil {
		ns, err := w.openNamespace(ctx, w.target.Addresses)
		if err != nil {
			return sockethealth.ScanResult{}, err
		}
		w.ns, w.namespaceOpenedAt = ns, now
	}
	w.onFullScan()
	scan := w.healthTracker.StartScan(now)
	// The listening sockets are found quickly. Connections need one search per IP version, and most
	// servers use only one.
	var families []sockets.Family
	err := w.ns.List(ctx, sockets.Query{LocalPort: w.target.Port, States: []sockets.State{sockets.Listen}}, func(s sockets.Socket) error {
		if !slices.Contains(families, s.Family()) {
			families = append(families, s.Family())
		}
		q := s.AcceptQueue()
		scan.AddSocket(sockethealth.Socket{IsListening: true, ID: s.Cookie, Local: s.Local, AcceptQueueLength: q.Length, AcceptQueueLimit: q.Limit})
		return nil
	})
	if err != nil {
		return sockethealth.ScanResult{}, err
	}
	w.quickScan = quickScan{families: families}
	if len(families) == 0 {
		return scan.Finish(), nil
	}
	observers := w.observerAddresses()
	w.probeUnansweredFor = 0
	q := sockets.Query{LocalPort: w.target.Port, Families: families, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err = w.ns.List(ctx, q, func(s sockets.Socket) error {
		if s.Info != nil {
			observer := observers[s.Remote.Addr().WithZone("")]
			w.quickScan.addCandidate(s, observer)
			if observer && (s.Info.BytesAcked == 0 || s.Info.SinceSent >= s.Info.SinceReceived) {
				w.probeUnansweredFor = max(w.probeUnansweredFor, s.Info.SinceReceived)
			}
		}
		scan.AddSocket(toHealthSocket(s, w.isClient(s, observers)))
		return nil
	})
	if err != nil {
		return sockethealth.ScanResult{}, err
	}
	return scan.Finish(), nil
}

// toHealthSocket converts a connection to the input of package sockethealth.
func toHealthSocket(s sockets.Socket, isClient bool) sockethealth.Socket {
	o := sockethealth.Socket{ID: s.Cookie, IsAccepted: s.Inode != 0, IsFromClient: isClient && s.State == sockets.Established}
	if s.Info == nil { // without counters, the bytes that the server has read are unknown
		return o
	}
	o.BytesReceived, o.BytesUnread, o.SinceReceived = s.Info.BytesReceived, s.ReadQueue, s.Info.SinceReceived
	if s.State == sockets.CloseWait && o.BytesUnread > 0 {
		// The kernel counts the client's FIN as one received byte. Ignore that byte: a healthy server may
		// never read it, because some keep connections that they no longer need.
		o.BytesReceived, o.BytesUnread = o.BytesReceived-min(o.BytesReceived, 1), o.BytesUnread-1
	}
	return o
}

// isClient reports whether a connection is from a client, and not from an observer or from the pod
// itself.
func (w *serverWatcher) isClient(s sockets.Socket, observers map[netip.Addr]bool) bool {
	remote := s.Remote.Addr().WithZone("")
	return !remote.IsLoopback() && !observers[remote] && !slices.Contains(w.target.Addresses, remote)
}

// probeResultByState maps socket health to probe results. Idle and reading servers are both healthy, and
// switch between the two states all the time.
var probeResultByState = map[sockethealth.State]wire.ProbeResult{
	sockethealth.Idle: wire.ProbeOK, sockethealth.Reading: wire.ProbeOK,
	sockethealth.Busy: wire.ProbeWorkersBusy, sockethealth.QueueFull: wire.ProbeAcceptQueueFull, sockethealth.Unread: wire.ProbeInputUnread, sockethealth.Closed: wire.ProbePortClosed,
}

func (w *serverWatcher) reportScanResult(result sockethealth.ScanResult, now time.Time) {
	o := w.newObservation(probeResultByState[result.State], result.Detail)
	if o.Result == wire.ProbeOK && w.probeUnansweredFor >= w.target.Silence && w.isEvidenceNeeded() {
		o.Result = wire.ProbeUnanswered
		o.Detail = fmt.Sprintf("the server has sent nothing since a probe arrived %v ago", w.probeUnansweredFor.Round(100*time.Millisecond))
	}
	count := result.ClientConnections
	if previous := w.lastReported.Connections; previous != nil && !w.isMovingClients() && !shouldReportCount(*previous, count, now.Sub(w.countChangedAt)) {
		count = *previous
	}
	o.Connections = &count
	if w.lastReported.Connections == nil || *w.lastReported.Connections != count {
		w.countChangedAt = now
	}
	w.reportObservation(o, now)
}

// shouldReportCount reports whether to report a new number of connections. since is the time since the
// last one was reported.
func shouldReportCount(reported, count int, since time.Duration) bool {
	change := max(reported-count, count-reported)
	return since >= smallChangeReportInterval || since >= largeChangeReportInterval && change >= minCountChange && change*countChangeDivisor >= reported
}

// updateAtRisk records whether clients may have to be moved soon.
func (w *serverWatcher) updateAtRisk(now time.Time, isAtRisk bool) {
	if isAtRisk && w.atRiskSince.IsZero() {
		w.atRiskSince = now
	} else if !isAtRisk && now.Sub(w.atRiskSince) >= maxRecountInterval {
		w.atRiskSince = time.Time{}
	}
}

// needsFrequentCounts reports whether to count all connections every minRecountInterval. That applies while
// clients are being moved, and briefly after a move first seems likely, so that a Failover starts with a
// correct count.
func (w *serverWatcher) needsFrequentCounts(now time.Time) bool {
	return w.isMovingClients() || !w.atRiskSince.IsZero() && now.Sub(w.atRiskSince) < shortRecountDelay
}

func (w *serverWatcher) reportUnreadable(why string, now time.Time) {
	w.reportObservation(w.newObservation(wire.ProbeSocketsUnreadable, why), now)
}

func (w *serverWatcher) newObservation(result wire.ProbeResult, detail string) wire.Observation {
	o := wire.Observation{Result: result, Detail: detail, Incarnation: string(w.target.UID)}
	if len(w.target.Addresses) > 0 {
		o.Address = net.JoinHostPort(w.target.Addresses[0].String(), strconv.Itoa(int(w.target.Port)))
	}
	return o
}

// reportObservation adds the cgroup readings to an observation, publishes it, and logs changes.
func (w *serverWatcher) reportObservation(o wire.Observation, now time.Time) {
	o.Pressure, o.Load = wire.ResourcePressure{}, w.cgroups.loadPercent
	if s := w.cgroups.pressure; s.Kind != "" {
		o.Pressure = wire.ResourcePressure{Kind: string(s.Kind), Detail: s.String()}
	}
	if o.Pressure.Kind != w.lastReported.Pressure.Kind {
		w.log.Info("What keeps a server from running changed", "server", w.target.Server, "kind", o.Pressure.Kind, "detail", o.Pressure.Detail)
	}
	changed := o.Result != w.lastReported.Result
	o.Since = w.lastReported.Since
	if changed || o.Result == wire.ProbeSocketsUnreadable && o.Detail != w.lastReported.Detail {
		o.Since = now
	}
	if changed && (o.Result != wire.ProbeOK || w.lastReported.Result != "") {
		w.log.Info("What the kernel reports on a server changed", "server", w.target.Server, "word", o.Result, "detail", o.Detail)
	}
	w.lastReported = o
	w.publish(o)
}
