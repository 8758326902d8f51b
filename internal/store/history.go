package store

import (
	"sync"
	"sync/atomic"
)

// revisionHistory tracks the etcd revisions that this process has seen. If etcd is wiped or restored from a
// backup, it reuses revision numbers. The store then starts a new history with a new ID, because revisions
// from before and after the data loss can't be compared.
type revisionHistory struct {
	// highestRevision is the highest revision in any response. Only written under mu.
	highestRevision atomic.Int64
	// id increases by one with each data loss. Only written under mu.
	id atomic.Uint32
	// clusterID is etcd's cluster ID, or 0 if it isn't known yet. Only written under mu.
	clusterID atomic.Uint64

	mu               sync.Mutex
	dataLost         chan struct{} // closed and replaced when etcd loses data
	dataLossHandlers []func()
}

// DataLossCount returns how often etcd has lost data because it was wiped or restored. The count is also the ID of
// the current revision history: only revisions with the same ID can be compared.
func (s *Store) DataLossCount() uint32 { return s.revisionHistory.id.Load() }

// OnDataLoss registers f to be called whenever etcd turns out to have lost revisions. f is called twice: just
// before and just after Revision goes down. Both calls happen before the request that revealed the loss
// returns. f must not block, and may call only the Store's Revision and DataLossCount.
func (s *Store) OnDataLoss(f func()) {
	s.revisionHistory.mu.Lock()
	defer s.revisionHistory.mu.Unlock()
	s.revisionHistory.dataLossHandlers = append(s.revisionHistory.dataLossHandlers, f)
}

// dataLostSignal returns a channel that is closed the next time etcd is found to have lost data.
func (h *revisionHistory) dataLostSignal() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dataLost
}

// observeRevision records the revision of an etcd response. historyID is the data loss count at the time of
// the request. The response is ignored if etcd has lost data since then.
func (h *revisionHistory) observeRevision(rev int64, historyID uint32) {
	if rev <= h.highestRevision.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if historyID == h.id.Load() && rev > h.highestRevision.Load() {
		h.highestRevision.Store(rev)
	}
}

// responseShowsDataLoss reports whether a response shows that etcd has lost revisions: its revision is lower than the
// one known before the request, or it comes from another cluster.
//
// A restored backup whose revision is already higher again passes this check. restoreDetector covers that
// case.
func (h *revisionHistory) responseShowsDataLoss(knownRev, rev int64, cluster uint64, historyID uint32) bool {
	knownCluster := h.clusterID.Load()
	if knownCluster == 0 && cluster != 0 {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.clusterID.Load() == 0 && h.id.Load() == historyID {
			h.clusterID.Store(cluster)
		}
		knownCluster = h.clusterID.Load()
	}
	return rev < knownRev || cluster != 0 && cluster != knownCluster
}

// handleDataLoss records that etcd has lost data, resets the known revision and notifies the handlers. It
// does nothing if another response has already revealed the same loss.
func (s *Store) handleDataLoss(knownRev, rev int64, cluster uint64, historyID uint32) {
	h := &s.revisionHistory
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.id.Load() != historyID {
		return
	}
	// Call the handlers both before and after lowering the revision. A goroutine may read Store.Revision
	// between the two calls, and the second call makes it discard what it concluded from that value.
	h.callDataLossHandlers()
	h.id.Add(1)
	h.highestRevision.Store(rev)
	h.clusterID.Store(cluster)
	s.etcdElections.resetTerm()
	h.callDataLossHandlers()
	close(h.dataLost)
	h.dataLost = make(chan struct{})
	s.metrics.dataLosses.Inc()
	s.log.Error("Etcd was wiped or restored from a backup", "knownRevision", knownRev, "revision", rev)
}

func (h *revisionHistory) callDataLossHandlers() {
	for _, f := range h.dataLossHandlers {
		f()
	}
}
