package sampler

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/hangcause"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// A look is one reading of a pod's sockets, threads and cgroups, to find the cause of a hang. The time between two
	// looks is 1/lookBackoffDivisor of the time since the pod's HangRole changed, from minLookInterval to
	// maxLookInterval. While the pod waits for a dependency, the upper limit is maxDependencyLookInterval, because the
	// controller may move no clients until a look shows that the wait is over.
	minLookInterval, maxLookInterval, maxDependencyLookInterval = 500 * time.Millisecond, 30 * time.Second, 3 * time.Second
	lookBackoffDivisor                                          = 4
	// lookRestFactor limits the CPU use of looks. Once there is a result, the time between two looks is at least this
	// many times as long as a look takes, up to maxLookInterval.
	lookRestFactor = 20
	// maxSuspectLookTime ends the looks at a pod that stays Suspect, for example because its probe is wrong.
	maxSuspectLookTime = 15 * time.Second
	// The sampler reuses the list of the node's processes for usualProcessListAge. If no listed process holds one of
	// the pod's connections, the list may be at most freshProcessListAge old.
	usualProcessListAge, freshProcessListAge = time.Minute, time.Second
)

// causeFinder looks for the cause of a pod's hang, and lists its dependencies. It reads nothing while all
// pods of the Presence are healthy. The zero value never looks.
type causeFinder struct {
	role func() HangRole
	// readThreads and inspectCgroups are nil if the node's processes or cgroups can't be read.
	readThreads    func(namespaceInode uint64, maxListAge time.Duration) ([]hungprocess.ProcessThreads, error)
	inspectCgroups func() (*cgroup.Inspector, error)
	causeSearch
}

// causeSearch is the state of a causeFinder during one hang.
type causeSearch struct {
	lastRole                  HangRole
	roleChangedAt, nextLookAt time.Time
	lastLookAt                time.Time
	investigation             hangcause.Investigation
	cgroups                   *cgroup.Inspector
	// dependencies keeps the addresses from earlier looks, because a pod closes its connections to a dependency that
	// hangs for long.
	dependencies []netip.AddrPort
	found        wire.HangFindings
}

func (s *Sampler) newCauseFinder(t Target) causeFinder {
	f := causeFinder{role: func() HangRole { return s.cfg.Cluster.HangRole(t.PodKey) }}
	if s.nodeProcesses != nil {
		f.readThreads = s.nodeProcesses.ReadThreads
	}
	if s.cgroupFS != nil {
		f.inspectCgroups = func() (*cgroup.Inspector, error) { return cgroup.Inspect(s.cgroupFS, string(t.UID), t.Containers) }
	}
	return f
}

// findings returns what to report.
func (f *causeFinder) findings() wire.HangFindings {
	found := f.found
	found.CanLook = f.role != nil
	return found
}

// findHangCause looks at the pod if that is needed and due, and reports changes. It returns the wait until the next
// look.
func (w *podWatcher) findHangCause(ctx context.Context, now time.Time) time.Duration {
	f := &w.causeFinder
	if f.role == nil {
		return waitForever
	}
	role, hungProcess := f.role(), 0
	// If the sampler has found one hung process, look for the cause in that process. A confirmed hang of the whole pod
	// takes precedence.
	if w.stuckFinder.found.Process != "" && (!role.IsSuspect || !role.IsConfirmed) {
		role, hungProcess = HangRole{IsSuspect: true, IsConfirmed: true}, w.stuckFinder.hungProcess
	}
	wait := waitForever
	if f.setRole(role, now) && w.podSockets != nil {
		if f.nextLookAt.Sub(now) <= wakeupGranularity && now.Sub(f.lastLookAt) >= minLookInterval-wakeupGranularity {
			w.lookAtPod(ctx, now, hungProcess)
		}
		wait = max(f.nextLookAt.Sub(now), 2*wakeupGranularity)
	}
	if last := w.lastReportedObservation; last.Result != "" && last.Hang != f.findings() {
		if f.found.Reason != "" && f.found.Reason != last.Hang.Reason {
			w.log.Info("Looked for the cause of a hang", "server", w.target.PodKey, "reason", f.found.Reason, "detail", f.found.Message)
		}
		w.reportObservation(last, now)
	}
	return wait
}

// setRole starts, continues or ends a search. It reports whether the pod needs looks.
func (f *causeFinder) setRole(role HangRole, now time.Time) bool {
	if role != f.lastRole {
		if role.IsSuspect != f.lastRole.IsSuspect {
			f.causeSearch = causeSearch{dependencies: f.dependencies}
		}
		f.lastRole, f.roleChangedAt, f.nextLookAt = role, now, now
	}
	if role == (HangRole{}) || !role.IsConfirmed && now.Sub(f.roleChangedAt) >= maxSuspectLookTime {
		f.causeSearch = causeSearch{lastRole: role, roleChangedAt: f.roleChangedAt}
		return false
	}
	return true
}

// lookAtPod updates the findings, and schedules the next look.
func (w *podWatcher) lookAtPod(ctx context.Context, now time.Time, hungProcess int) {
	f, startedAt := &w.causeFinder, w.source.Now()
	age := now.Sub(f.roleChangedAt)
	interval := min(max(age/lookBackoffDivisor, minLookInterval), maxLookInterval)
	f.lastLookAt, f.nextLookAt = now, now.Add(interval)
	all, err := w.listAllSockets(ctx, f.lastRole.IsSuspect)
	if err != nil {
		w.log.Debug("Can't list the peers of a server", "server", w.target.PodKey, "error", err)
		return // the next scan of the sockets reports the error
	}
	for _, dependency := range all.Dependencies() {
		if len(f.dependencies) < wire.MaxPeers && !slices.Contains(f.dependencies, dependency) {
			f.dependencies = append(f.dependencies, dependency)
		}
	}
	f.found = wire.HangFindings{HasLooked: true, Peers: wire.JoinPeers(f.dependencies)}
	if !f.lastRole.IsSuspect {
		return
	}
	look := hangcause.Look{At: now.Add(w.source.Since(startedAt)), Sockets: all, HungProcess: hungProcess, BackendInodes: w.backendStall.Inodes, Cgroups: f.readCgroups()}
	w.addProcesses(&look)
	cause := f.investigation.Observe(look)
	f.found.Reason, f.found.Message = string(cause.Reason), cause.Message
	if cause.Dependency.IsValid() {
		f.found.AwaitedPeer, interval = cause.Dependency.String(), min(interval, maxDependencyLookInterval)
	}
	if cause.Reason != "" {
		interval = max(interval, min(lookRestFactor*w.source.Since(startedAt), maxLookInterval))
	}
	f.nextLookAt = now.Add(interval)
}

// listAllSockets lists the pod's sockets on all ports. It includes closed sockets, because they show the dependencies
// that the pod uses only for short-lived connections.
func (w *podWatcher) listAllSockets(ctx context.Context, withTCPInfo bool) (*hangcause.Sockets, error) {
	pod := w.pod()
	if w.target.ProbePort != 0 {
		pod.OtherPorts = append(slices.Clip(pod.OtherPorts), w.target.ProbePort)
	}
	all := hangcause.NewSockets(pod)
	add := func(s sockets.Socket) error {
		all.Add(s)
		return nil
	}
	if err := w.podSockets.List(ctx, sockets.Query{States: []sockets.State{sockets.Listen}}, add); err != nil {
		return nil, err
	}
	states := []sockets.State{sockets.Established, sockets.SynSent, sockets.CloseWait, sockets.FinWait1, sockets.FinWait2, sockets.TimeWait}
	return all, w.podSockets.List(ctx, sockets.Query{States: states, WithTCPInfo: withTCPInfo}, add)
}

// readCgroups returns the usage of the pod's cgroups, or nil if they can't be read. It ignores errors, because
// podWatcher.readCgroups logs them.
func (f *causeFinder) readCgroups() (usage []cgroup.Usage) {
	if f.cgroups == nil && f.inspectCgroups != nil {
		f.cgroups, _ = f.inspectCgroups()
	}
	if f.cgroups != nil {
		usage, _ = f.cgroups.Read()
	}
	return usage
}

// addProcesses adds the pod's processes to a look, if they can be read.
func (w *podWatcher) addProcesses(look *hangcause.Look) {
	inode, err := w.podSockets.NamespaceInode()
	if err != nil || w.causeFinder.readThreads == nil {
		return
	}
	if look.Processes, err = w.causeFinder.readThreads(inode, usualProcessListAge); err == nil && look.HasUnknownHolder() {
		look.Processes, err = w.causeFinder.readThreads(inode, freshProcessListAge)
	}
	if err != nil {
		w.log.Debug("Can't read the processes of a server", "server", w.target.PodKey, "error", err)
	}
}
