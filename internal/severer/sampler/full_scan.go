package sampler

import (
	"context"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/meter"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// clientCounts holds the numbers of a server's client connections.
type clientCounts struct{ onMainPort, onOtherPorts int }

func (w *serverWatcher) pod() podconns.Pod {
	return podconns.Pod{
		Addresses: w.target.Addresses, Port: w.target.Port, OtherPorts: w.target.OtherPorts,
		Observers: w.observerAddresses(), NodeAddress: w.target.nodeAddress, NodeSources: w.nodeSources,
	}
}

// isFullScanDue reports whether the counts, the last full scan or the controller ask for one.
func (w *serverWatcher) isFullScanDue(now time.Time) bool {
	switch {
	case w.podSockets == nil, w.doesControllerNeedScans(), w.waits.IsUrgent, !now.Before(w.nextConnCountAt):
		return true
	case w.requests.hasUnusualSilence(now) && !w.requests.isSilenceScanned:
		return true
	case now.Sub(w.lastFullScanAt) < minConnCountInterval-quickScanInterval/2:
		return false
	}
	return w.needsWatch() || w.needsFrequentConnCounts(now) || w.isConnCountOutdated()
}

// needsWatch reports whether the Meter must compare each full scan with the next.
func (w *serverWatcher) needsWatch() bool {
	return w.waits.IsUrgent || w.waits.Unread > 0 || w.isServerSuspect() && len(w.requests.waits.Open) > 0
}

// enterPod opens the network namespace of the server's pod.
func (w *serverWatcher) enterPod(ctx context.Context, now time.Time) error {
	ns, err := w.openNamespace(ctx, w.target.Addresses)
	if err != nil {
		return err
	}
	w.podSockets, w.namespaceOpenedAt = ns, now
	w.startCounting()
	if w.findProcesses == nil {
		return nil
	}
	if inode, err := ns.NamespaceInode(); err != nil {
		w.log.Warn("Can't find the processes of a server, so Rollcall doesn't notice if only one of them hangs", "server", w.target.Server, "error", err)
	} else {
		w.stuckFinder.processes = w.findProcesses(inode)
	}
	return nil
}

// runFullScan counts the server's clients, and finds the input that waits on its main port. It opens the network
// namespace if needed.
func (w *serverWatcher) runFullScan(ctx context.Context, now time.Time) error {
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
		w.meter = meter.Meter{} // another process listens
		w.requests.silence.Forget()
	}
	w.listeners, w.clients, w.probeUnansweredFor = listeners, clientCounts{}, 0
	w.sample = connSample{active: w.sample.active[:0], spare: w.sample.spare[:0]}
	w.busyConns.StartScan()
	w.meter.Begin(now, time.Time{})
	// A server that has closed its listening socket may keep its clients. They only matter if it has failed.
	if len(listeners.Inodes) > 0 || w.isServerSuspect() {
		if err := w.scanConns(ctx, now); err != nil {
			return err
		}
	}
	w.waits = w.endMeasurement(now)
	if w.waits.HasFreedWorker {
		w.requests.silence.End(now)
	}
	w.requests.isSilenceScanned = w.requests.hasUnusualSilence(now)
	return nil
}

// scanConns adds the server's connections to a full scan. Each IP version costs a search, so it skips one that
// the server doesn't listen on.
func (w *serverWatcher) scanConns(ctx context.Context, now time.Time) error {
	pod, probePort := w.pod(), w.target.Port
	if w.target.ProbePort != 0 && w.doesControllerNeedScans() {
		probePort = w.target.ProbePort
		pod.OtherPorts = append(slices.Clip(pod.OtherPorts), probePort)
	}
	q := sockets.Query{Families: w.listeners.Families, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	var movable movableCounts
	defer func() { w.publishMovable(movable) }()
	return w.connLister.List(ctx, w.podSockets, pod, q, now, func(c podconns.Conn) {
		isObserver := c.Peer == podconns.Observer
		if info := c.TCPInfo; info != nil && isObserver && c.Port == probePort && (info.BytesAcked == 0 || info.TimeSinceLastSend >= info.TimeSinceLastReceive) {
			w.probeUnansweredFor = max(w.probeUnansweredFor, info.TimeSinceLastReceive)
		}
		switch {
		case c.Peer != podconns.Client || c.State != sockets.Established:
		case c.Port == w.target.Port:
			w.clients.onMainPort++
			if c.TCPInfo != nil {
				w.busyConns.AddConnection(now, c.Cookie, c.TCPInfo.DataSegmentsReceived, c.TCPInfo.DataSegmentsSent)
			}
		case slices.Contains(w.target.OtherPorts, c.Port):
			w.clients.onOtherPorts++
		}
		if w.target.handsOver && c.Peer == podconns.Client && c.State == sockets.Established {
			movable.add(w.handover.Protocol(w.target.UID, c.Socket))
		}
		if c.Port == w.target.Port {
			w.meter.Add(pod.Measure(c))
		}
		if !isObserver && !c.EndsAtSidecar && c.State == sockets.Established && c.TCPInfo != nil {
			w.stuckFinder.noteIfNeglected(c.Socket)
			w.sample.add(c.Socket, w.source)
		}
	})
}
