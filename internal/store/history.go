package store

import (
	"sync"
	"sync/atomic"
)

// revisionHistory is the sequence of revisions that this process has seen. If etcd is wiped or restored
// from a backup, it loses revisions and uses their numbers again. Then a new history begins, and
// revisions of the old one mean nothing any more.
type revisionHistory struct {
	// highestRevision is the highest revision in any response. Only written under mu.
	highestRevision atomic.Int64
	// id increases by one with each data loss. Only written under mu.
	id atomic.Uint32
	// clusterID is etcd's cluster ID, or 0 if it isn't known yet. Only written under mu.
	clusterID atomic.Uint64

	mu               sync.Mutex
	dataLost         chan struct{} // closed when the history is lost, and replaced by a new channel
	dataLossHandlers []func()
}

// DataLossCount returns how often etcd has lost data because it was wiped or restored. The count is also the ID of
// the current revision history: only revisions with the same ID can be compared.
func (s *Store) DataLossCount() uint32 { return s.history.id.Load() }

// OnDataLoss registers f to be called whenever etcd turns out to have lost revisions. f is called twice: just
// before and just after Revision goes down. Both calls happen before the request that revealed the loss
// returns. f must not block, and may call only the Store's Revision and DataLossCount.
func (s *Store) OnDataLoss(f func()) {
	s.history.mu.Lock()
	defer s.history.mu.Unlock()
	s.history.dataLossHandlers = append(s.history.dataLossHandlers, f)
}

// dataLostSignal returns a channel that is closed when the current history is lost.
func (h *revisionHistory) dataLostSignal() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dataLost
}

// observeRevision records the revision of a response. historyID is the history in which the request was made.
// The response is ignored if a new history has begun since then.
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

// showsDataLoss reports whether a response shows that etcd has lost revisions: its revision is lower than the
// one known before the request, or it comes from another cluster.
//
// A restored backup whose revision is already higher again passes this check. restoreDetector covers that
// case.
func (h *revisionHistory) showsDataLoss(knownRev, rev int64, cluster uint64, historyID uint32) bool {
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

// handleDataLoss begins a new history, unless another response has already caused that.
func (s *Store) handleDataLoss(knownRev, rev int64, cluster uint64, historyID uint32) {
	h := &s.history
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.id.Load() != historyID {
		return
	}
	// The handlers are called both before and after the revision is lowered. A reader may compare its own
	// revision with Revision between the calls, and the second call invalidates that comparison.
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
