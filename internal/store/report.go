package store

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	reportAccepted = "taken"
	reportStale    = "stale" // older than an earlier report of the agent

	// maxTrackedAgents is how many agents' last reports are kept. Beyond it, the agent that has been
	// silent for longest is forgotten.
	maxTrackedAgents = 1 << 14

	// maxBootClockSkew is how far the Boot timestamp of an agent's report may be ahead of this process's
	// clock.
	maxBootClockSkew = time.Hour
)

// PutReport writes an agent's report to etcd: its observations and suspicions. It writes those
// that have changed, and deletes those that the report no longer has. It returns when etcd has
// all of it. If ctx ends first, the store still writes the report, unless a newer one arrives.
//
// Boot and Seq order the reports of an agent, so an older one never replaces a newer one, even if
// they come through different servers. A Boot in the future is from before the node's clock was
// set back, and counts as older than any other.
func (s *Store) PutReport(ctx context.Context, report wire.AgentReport) error {
	entries, err := reportEntriesByKey(report)
	if err != nil {
		return fmt.Errorf("store: report: %w", err)
	}
	r := &s.reports
	r.startOnce.Do(func() { r.start(s) })
	done := r.acceptReport(report, entries, s.clock())
	if done == nil {
		s.metrics.reports.WithLabelValues(reportStale).Inc()
		return nil
	}
	s.metrics.reports.WithLabelValues(reportAccepted).Inc()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("store: report of %q: %w", report.Node, ctx.Err())
	case <-s.ctx.Done():
		return fmt.Errorf("store: report of %q: %w", report.Node, s.ctx.Err())
	}
}

// reportReconciler keeps the last report of each agent that reports through this process, and a cache of all
// agents' entries in etcd. An agent is dirty if the two may differ: after it has reported, or after another
// process has changed its entries. One goroutine writes the differences until there are none (see
// reconcile.go). So a report that changes nothing costs no write, and an older report that another process
// writes late is corrected as soon as the watch shows it.
type reportReconciler struct {
	startOnce   sync.Once
	wakeWriter  chan struct{} // holds a value while an agent is dirty
	cacheSynced chan struct{} // closed when both observations and suspicions are cached
	clock       func() time.Time

	mu                sync.Mutex
	lastByAgent       map[string]*lastAgentReport
	dirtyAgents       map[string]bool
	cachedEntries     map[string]cachedEntry     // by key in etcd
	cachedKeysByAgent map[string]map[string]bool // index into cachedEntries
	syncedPrefixes    int                        // how many of the two prefixes, observations and suspicions, have been listed
	bucket            BucketID                   // the lease of the entries that this process writes; 0: none yet
}

type lastAgentReport struct {
	boot, seq  int64
	receivedAt time.Time
	entries    map[string]reportEntry // by key in etcd
	waiters    []chan struct{}        // closed when the report's entries are written to etcd
}

// cachedEntry is an entry as it is in etcd.
type cachedEntry struct {
	reportEntry
	agent    string
	revision int64
}

func (r *reportReconciler) start(s *Store) {
	r.clock = s.clock
	r.wakeWriter = make(chan struct{}, 1)
	r.cacheSynced = make(chan struct{})
	r.lastByAgent = make(map[string]*lastAgentReport)
	r.dirtyAgents = make(map[string]bool)
	r.cachedEntries = make(map[string]cachedEntry)
	r.cachedKeysByAgent = make(map[string]map[string]bool)
	s.startGoroutine(func() { s.runEntryCache(observationsPrefix) })
	s.startGoroutine(func() { s.runEntryCache(suspicionsPrefix) })
	s.startGoroutine(s.runReportWriter)
}

// acceptReport stores a report as the agent's last one, and returns a channel that is closed when etcd has
// the report. It returns nil if a newer report was accepted before.
func (r *reportReconciler) acceptReport(report wire.AgentReport, entries map[string]reportEntry, now time.Time) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.lastByAgent[report.Node]
	switch {
	case last == nil:
		if len(r.lastByAgent) >= maxTrackedAgents {
			r.forgetLongestSilentAgent()
		}
		last = &lastAgentReport{}
		r.lastByAgent[report.Node] = last
	case r.isOlder(report.BootTime, report.Seq, last.boot, last.seq):
		return nil
	}
	last.boot, last.seq, last.receivedAt, last.entries = report.BootTime, report.Seq, now, entries
	done := make(chan struct{})
	last.waiters = append(last.waiters, done)
	r.markDirty(report.Node)
	return done
}

// The methods below are called with r.mu held.

func (r *reportReconciler) forgetLongestSilentAgent() {
	var oldest string
	for agent, last := range r.lastByAgent {
		if oldest == "" || last.receivedAt.Before(r.lastByAgent[oldest].receivedAt) {
			oldest = agent
		}
	}
	r.forgetAgent(oldest)
}

func (r *reportReconciler) forgetAgent(agent string) {
	for _, done := range r.lastByAgent[agent].waiters {
		close(done)
	}
	delete(r.lastByAgent, agent)
	delete(r.dirtyAgents, agent)
}

// hasAgentRestarted reports whether an agent has restarted since its last report to this process, and now
// reports through another server. The caller must then forget the last report: its Boot may be in the future,
// and the report would later count as the newest one.
func (r *reportReconciler) hasAgentRestarted(agent string) bool {
	for key := range r.cachedKeysByAgent[agent] {
		if r.isOlder(r.lastByAgent[agent].boot, 0, r.cachedEntries[key].boot, 0) {
			return true
		}
	}
	return false
}

func (r *reportReconciler) markDirty(agent string) {
	if r.lastByAgent[agent] == nil {
		return // the agent doesn't report through this process
	}
	r.dirtyAgents[agent] = true
	timing.Wake(r.wakeWriter)
}

// updateCache stores what etcd has under a key. A nil entry means that the key doesn't exist. Revisions older
// than the cached one are ignored.
func (r *reportReconciler) updateCache(key, agent string, rev int64, e *reportEntry) {
	old, exists := r.cachedEntries[key]
	if exists && rev < old.revision {
		return
	}
	if e == nil {
		delete(r.cachedEntries, key)
		delete(r.cachedKeysByAgent[agent], key)
		if len(r.cachedKeysByAgent[agent]) == 0 {
			delete(r.cachedKeysByAgent, agent)
		}
		return
	}
	r.cachedEntries[key] = cachedEntry{reportEntry: *e, agent: agent, revision: rev}
	if r.cachedKeysByAgent[agent] == nil {
		r.cachedKeysByAgent[agent] = make(map[string]bool)
	}
	r.cachedKeysByAgent[agent][key] = true
}

// isOlder reports whether the first report is older than the second.
func (r *reportReconciler) isOlder(boot, seq, otherBoot, otherSeq int64) bool {
	limit := r.clock().Add(maxBootClockSkew).UnixNano()
	if ahead := boot > limit; ahead != (otherBoot > limit) {
		return ahead
	}
	return boot < otherBoot || boot == otherBoot && seq < otherSeq
}

// entryChange is a pending write or deletion of one report entry in etcd.
type entryChange struct {
	key, agent string
	revision   int64        // the key's cached revision; 0: the key doesn't exist
	entry      *reportEntry // nil: delete the key
}

// pendingChanges returns what must be written for all dirty agents. If an agent has no changes, it is
// no longer dirty, and the calls of PutReport that wait for its report return.
func (r *reportReconciler) pendingChanges() []entryChange {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []entryChange
	for agent := range r.dirtyAgents {
		if r.hasAgentRestarted(agent) {
			r.forgetAgent(agent)
			continue
		}
		last, before := r.lastByAgent[agent], len(all)
		for key, e := range last.entries {
			cached, exists := r.cachedEntries[key]
			if exists && (r.isOlder(e.boot, e.seq, cached.boot, cached.seq) || !e.differsFrom(cached.reportEntry)) {
				continue
			}
			all = append(all, entryChange{key, agent, cached.revision, &e})
		}
		for key := range r.cachedKeysByAgent[agent] {
			cached := r.cachedEntries[key]
			if _, reported := last.entries[key]; !reported && r.isOlder(cached.boot, cached.seq, last.boot, last.seq) {
				all = append(all, entryChange{key, agent, cached.revision, nil})
			}
		}
		if len(all) == before {
			for _, done := range last.waiters {
				close(done)
			}
			last.waiters = nil
			delete(r.dirtyAgents, agent)
		}
	}
	return all
}
