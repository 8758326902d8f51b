package sampler

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// clientCounts holds the numbers of a pod's client connections.
type clientCounts struct{ onMainPort, onOtherPorts int }

func (w *podWatcher) pod() podconns.Pod {
	return podconns.Pod{
		Addresses: w.target.Addresses, Port: w.target.Port, OtherPorts: w.target.OtherPorts,
		Observers: w.observerAddresses(), NodeAddress: w.target.nodeAddress, NodeSources: w.nodeSources,
	}
}

// isFullScanDue reports whether the next scan must be a full one, whatever a quick scan would find.
func (w *podWatcher) isFullScanDue(now time.Time) bool {
	switch {
	case w.podSockets == nil, w.doesControllerNeedScans(), w.waits.IsUrgent, w.isBackendStallOutdated(), !now.Before(w.nextConnCountAt):
		return true
	case w.requests.hasUnusualSilence(now) && !w.requests.isSilenceScanned:
		return true
	case now.Sub(w.lastFullScanAt) < minConnCountInterval-quickScanInterval/2:
		return false
	}
	return w.needsContinuousScans() || w.needsFrequentConnCounts(now) || w.isConnCountOutdated() || w.areCallersOutdated(now)
}

// needsContinuousScans reports whether the Meter must compare each full scan with the next. That is so while input
// waits for the pod, or while a suspect pod has open requests. Otherwise the watcher calls Meter.Rest after each
// full scan, so that the Meter forgets the connections.
func (w *podWatcher) needsContinuousScans() bool {
	return w.waits.IsUrgent || w.waits.Unread > 0 || w.isPodSuspect() && len(w.requests.waits.Open) > 0
}

// enterPod opens the pod's network namespace.
func (w *podWatcher) enterPod(ctx context.Context, now time.Time) error {
	ns, err := w.openNamespace(ctx, w.target.Addresses)
	if err != nil {
		return err
	}
	w.podSockets, w.namespaceOpenedAt = ns, now
	w.startCounting(ctx)
	if w.findProcesses == nil {
		return nil
	}
	if inode, err := ns.NamespaceInode(); err != nil {
		w.log.Warn("Can't find the processes of a server, so Rollcall doesn't notice if only one of them hangs", "server", w.target.PodKey, "error", err)
	} else {
		w.stuckFinder.processes = w.findProcesses(inode)
	}
	return nil
}

// runFullScan counts the pod's clients, and finds the input that waits on its main port. It opens the network
// namespace if needed.
func (w *podWatcher) runFullScan(ctx context.Context, now time.Time) error {
	if w.podSockets == nil {
		if err := w.enterPod(ctx, now); err != nil {
			return err
		}
	}
	w.onFullScan()
	listeners, err := podconns.ListListeners(ctx, w.podSockets, w.target.Port, nil)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(listeners.Inodes, func(inode uint32) bool { return slices.Contains(w.listeners.Inodes, inode) }) {
		// All listening sockets are new, so another process serves the port. Forget what was measured before.
		w.meter = meter.Meter{}
		w.requests.silence.Forget()
	}
	w.listeners, w.clients, w.movableCounts, w.probeUnansweredFor = listeners, clientCounts{}, movableCounts{}, 0
	w.sample = connSample{active: w.sample.active[:0], spare: w.sample.spare[:0]}
	w.busyConns.StartScan()
	w.callers.startScan(now)
	w.meter.Begin(now, time.Time{})
	// An application that has closed its listening socket may still have clients. Scan them only if the pod is suspect.
	if len(listeners.Inodes) > 0 || w.isPodSuspect() {
		if err := w.scanConns(ctx, now); err != nil {
			return err
		}
	}
	w.sample.hasSessions = w.hasSessions()
	w.sessions.followSends(now, w.sample.lastSendAt, w.hasSessions)
	w.traffic.setCallers(w.target.PodKey, w.callers.finishScan(w.requests.reported))
	w.traffic.setCount(w.target.PodKey, connCount{conns: w.clients.onMainPort, at: now, wake: w.wake})
	w.waits, w.backendStall = w.endMeasurement(now), w.requests.backends.Stall()
	if w.waits.HasFreedWorker {
		w.requests.silence.End(now)
	}
	w.requests.isSilenceScanned = w.requests.hasUnusualSilence(now)
	return nil
}

// scanConns adds the pod's connections to a full scan. The kernel searches its table once for each IP version, so
// scanConns skips a version that the application doesn't listen on.
func (w *podWatcher) scanConns(ctx context.Context, now time.Time) error {
	pod, probePort := w.pod(), w.target.Port
	if w.target.ProbePort != 0 && w.doesControllerNeedScans() {
		probePort = w.target.ProbePort
		pod.OtherPorts = append(slices.Clip(pod.OtherPorts), probePort)
	}
	q := sockets.Query{Families: w.listeners.Families, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	defer w.publishMovable()
	scanned := scannedCallers{}
	err := w.connLister.List(ctx, w.podSockets, pod, q, now, func(c podconns.Conn) {
		isObserver := c.Caller == podconns.Observer
		// A probe is unanswered if the application has sent nothing since the probe's last data arrived.
		if info := c.TCPInfo; info != nil && isObserver && c.Port == probePort && (info.BytesAcked == 0 || info.TimeSinceLastSend >= info.TimeSinceLastReceive) {
			w.probeUnansweredFor = max(w.probeUnansweredFor, info.TimeSinceLastReceive)
		}
		isClient := c.Caller == podconns.Client && !w.isKubeletProbe(pod.Measure(c), c.Socket)
		switch {
		case !isClient || c.State != sockets.Established:
		case c.Port == w.target.Port:
			w.clients.onMainPort++
			if c.TCPInfo != nil {
				w.busyConns.AddConnection(now, c.Cookie, c.TCPInfo.DataSegmentsReceived, c.TCPInfo.DataSegmentsSent)
			}
		case slices.Contains(w.target.OtherPorts, c.Port):
			w.clients.onOtherPorts++
		}
		if isClient && c.Port == w.target.Port {
			w.callers.add(now, c.Remote.Addr().WithZone(""), c.Local.Addr())
		}
		if c.Caller == podconns.Client && c.State == sockets.Established {
			protocol, isFromNode := w.handover.Protocol(w.target.UID, c.Socket), pod.Measure(c).IsFromNode
			if w.target.handsOver {
				w.countMovable(c.Socket, protocol, isFromNode)
			}
			if w.pinnedCallers.isNeeded(&w.target) && mayBringUsers(c, isFromNode) {
				scanned.add(c.Socket, w.dialectOf(c.Socket, protocol))
			}
		}
		if c.Port == w.target.Port {
			w.meter.Add(pod.Measure(c))
		}
		if !isObserver && !c.EndsAtSidecar && c.State == sockets.Established && c.TCPInfo != nil {
			w.stuckFinder.noteIfNeglected(c.Socket)
			w.sample.noteSend(podconns.Counters(c.Socket), now)
			w.sample.add(c.Socket, w.source)
		}
	})
	// In a mesh, each caller's sidecar picks the pod. The mesh's rules show whether it keeps users there.
	if !w.connLister.HasSidecar() {
		w.pinnedCallers.addScan(now, &w.target, scanned)
	}
	return err
}

// isKubeletProbe reports whether a connection is surely or probably a probe. Probes pile up at a hung pod. A client of a
// NodePort can look like one until it has an answer.
func (w *podWatcher) isKubeletProbe(c meter.Conn, s sockets.Socket) bool {
	return c.IsFromNode && (!c.IsClient() && c.Written == 0 || w.handover.CallerOf(w.target.UID, s).IsMonitor)
}
