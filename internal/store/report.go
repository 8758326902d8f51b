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
	reportTaken = "taken"
	reportStale = "stale" // older than an earlier report of the agent

	// maxAgents is how many agents' last reports are kept. Beyond it, the agent that has been
	// silent for longest is forgotten.
	maxAgents = 1 << 14

	// bootAhead is how far an agent's clock may be ahead of this one.
	bootAhead = time.Hour
)

// PutReport writes an agent's report to etcd: its observations and suspicions. It writes those
// that have changed, and deletes those that the report no longer has. It returns when etcd has
// all of it. If ctx ends first, the store still writes the report, unless a newer one arrives.
//
// Boot and Seq order the reports of an agent, so an older one never replaces a newer one, even if
// they come through different servers. A Boot in the future is from before the node's clock was
// set back, and counts as older than any other.
func (s *Store) PutReport(ctx context.Context, report wire.AgentReport) error {
	entries, err := entriesOf(report)
	if err != nil {
		return fmt.Errorf("store: report: %w", err)
	}
	r := &s.reports
	r.once.Do(func() { r.start(s) })
	done := r.take(report, entries, s.clock())
	if done == nil {
		s.metrics.reports.WithLabelValues(reportStale).Inc()
		return nil
	}
	s.metrics.reports.WithLabelValues(reportTaken).Inc()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("store: report of %q: %w", report.Node, ctx.Err())
	case <-s.ctx.Done():
		return fmt.Errorf("store: report of %q: %w", report.Node, s.ctx.Err())
	}
}

// reports keeps the last report of each agent that reports through this process, and a copy of
// all agents' entries in etcd. An agent is dirty if the two may differ: after it has reported, or
// after another process has changed its entries. One goroutine writes the differences until there
// are none (see reconcile.go). So a report that changes nothing costs no write, and an older
// report that another process writes late is corrected as soon as the watch shows it.
type reports struct {
	once   sync.Once
	work   chan struct{} // holds a value while an agent is dirty
	copied chan struct{} // closed when the copy is complete
	clock  func() time.Time

	mu     sync.Mutex
	last   map[string]*lastReport     // by agent
	dirty  map[string]bool            // by agent
	stored map[string]storedEntry     // the copy, by key in etcd
	keys   map[string]map[string]bool // the keys in stored, by agent
	loaded int                        // how many of the two parts of the copy are complete
	bucket BucketID                   // the lease of what this process writes; 0: none yet
}

type lastReport struct {
	boot, seq int64
	at        time.Time
	entries   map[string]entry // by key in etcd
	waiting   []chan struct{}  // closed when etcd has the entries
}

// storedEntry is an entry as it is in etcd.
type storedEntry struct {
	entry
	agent    string
	revision int64
}

func (r *reports) start(s *Store) {
	r.clock = s.clock
	r.work = make(chan struct{}, 1)
	r.copied = make(chan struct{})
	r.last = make(map[string]*lastReport)
	r.dirty = make(map[string]bool)
	r.stored = make(map[string]storedEntry)
	r.keys = make(map[string]map[string]bool)
	s.spawn(func() { s.copyEntries(observationsRoot) })
	s.spawn(func() { s.copyEntries(suspicionsRoot) })
	s.spawn(s.writeReports)
}

// take keeps a report as the agent's last one, and returns a channel that is closed when etcd has
// it. It returns nil if there was a newer report.
func (r *reports) take(report wire.AgentReport, entries map[string]entry, now time.Time) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.last[report.Node]
	switch {
	case last == nil:
		if len(r.last) >= maxAgents {
			r.dropSilent()
		}
		last = &lastReport{}
		r.last[report.Node] = last
	case r.older(report.BootTime, report.Seq, last.boot, last.seq):
		return nil
	}
	last.boot, last.seq, last.at, last.entries = report.BootTime, report.Seq, now, entries
	done := make(chan struct{})
	last.waiting = append(last.waiting, done)
	r.markDirty(report.Node)
	return done
}

// The methods below are called with r.mu held.

// dropSilent forgets the agent that has been silent for longest.
func (r *reports) dropSilent() {
	var oldest string
	for agent, last := range r.last {
		if oldest == "" || last.at.Before(r.last[oldest].at) {
			oldest = agent
		}
	}
	r.drop(oldest)
}

func (r *reports) drop(agent string) {
	for _, done := range r.last[agent].waiting {
		close(done)
	}
	delete(r.last, agent)
	delete(r.dirty, agent)
}

// restarted reports whether an agent has restarted since its last report here, and now sends
// its reports through another server. The caller must then drop the last report. Its Boot may
// be ahead of the clock, and the report would later count as the newest one.
func (r *reports) restarted(agent string) bool {
	for key := range r.keys[agent] {
		if r.older(r.last[agent].boot, 0, r.stored[key].boot, 0) {
			return true
		}
	}
	return false
}

func (r *reports) markDirty(agent string) {
	if r.last[agent] == nil {
		return // it doesn't report through this process
	}
	r.dirty[agent] = true
	timing.Wake(r.work)
}

// note updates the copy with what etcd has under a key. nil: the key doesn't exist. It ignores
// revisions that are older than the copy.
func (r *reports) note(key, agent string, rev int64, e *entry) {
	old, was := r.stored[key]
	if was && rev < old.revision {
		return
	}
	if e == nil {
		delete(r.stored, key)
		delete(r.keys[agent], key)
		if len(r.keys[agent]) == 0 {
			delete(r.keys, agent)
		}
		return
	}
	r.stored[key] = storedEntry{entry: *e, agent: agent, revision: rev}
	if r.keys[agent] == nil {
		r.keys[agent] = make(map[string]bool)
	}
	r.keys[agent][key] = true
}

// older reports whether the first report is older than the second.
func (r *reports) older(boot, seq, thanBoot, thanSeq int64) bool {
	limit := r.clock().Add(bootAhead).UnixNano()
	if ahead := boot > limit; ahead != (thanBoot > limit) {
		return ahead
	}
	return boot < thanBoot || boot == thanBoot && seq < thanSeq
}

// change is a key whose entry in etcd must change.
type change struct {
	key, agent string
	revision   int64  // the last known one; 0: the key doesn't exist
	entry      *entry // nil: delete the key
}

// changes returns what must be written for all dirty agents. If an agent has no changes, it is
// no longer dirty, and the calls of PutReport that wait for its report return.
func (r *reports) changes() []change {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []change
	for agent := range r.dirty {
		if r.restarted(agent) {
			r.drop(agent)
			continue
		}
		last, before := r.last[agent], len(all)
		for key, e := range last.entries {
			now, exists := r.stored[key]
			if exists && (r.older(e.boot, e.seq, now.boot, now.seq) || !e.differs(now.entry)) {
				continue
			}
			all = append(all, change{key, agent, now.revision, &e})
		}
		for key := range r.keys[agent] {
			now := r.stored[key]
			if _, reported := last.entries[key]; !reported && r.older(now.boot, now.seq, last.boot, last.seq) {
				all = append(all, change{key, agent, now.revision, nil})
			}
		}
		if len(all) == before {
			for _, done := range last.waiting {
				close(done)
			}
			last.waiting = nil
			delete(r.dirty, agent)
		}
	}
	return all
}
