package recorder

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// monitorInterval is the time between two checks for pauses of this process (gaps) and for failures of
	// the store.
	monitorInterval = 100 * time.Millisecond
	// storeUnavailableAfter is how long the store may fail to respond before it counts as unavailable.
	storeUnavailableAfter = 5 * time.Second
	// offlineDelayAfterOutage is how long no client is recorded as offline after the store has recovered. The
	// other servers need up to a second to write which clients they have.
	offlineDelayAfterOutage = 3 * time.Second
	// heartbeatSlack is added to 1.5 intervals when the Recorder waits for a client's next heartbeat.
	heartbeatSlack = 5 * time.Second
	// proofTimeout is how long a client has to send the packet that proves that it is connected here. If its
	// heartbeat interval is longer, it is forced to reconnect. Otherwise its record would name its previous
	// server for a minute or two.
	proofTimeout = 5 * time.Second
	// maxReconnectsPerTick limits how many clients are forced to reconnect in each monitorInterval, because a
	// reconnect takes more CPU time than a heartbeat.
	maxReconnectsPerTick = 20
)

// watchSessions follows the records of all sessions until the context ends. If another process records
// a client that is connected here, this server loses the session.
func (r *Recorder) watchSessions(ctx context.Context) error {
	var from int64
	for ctx.Err() == nil {
		var err error
		var events <-chan store.SessionEvents
		if from == 0 { // start at the current revision, so that the watch misses no later change
			var now int64
			if now, err = r.cfg.Store.FetchRevision(ctx); err == nil {
				from = now + 1
			}
		}
		if err == nil {
			events, err = r.cfg.Store.WatchSessions(ctx, from)
		}
		if err != nil {
			r.cfg.Logger.Warn("Can't watch sessions, trying again", "error", err)
			_ = timing.Sleep(ctx, time.Second)
			continue
		}
		r.watchStartOnce.Do(func() { close(r.watchStarted) })
		for e := range events {
			if e.HasGap {
				r.resync(ctx, e.HistoryID)
			}
			for _, c := range e.Changes {
				r.handleRecordChange(c)
			}
			r.mu.Lock()
			r.watchRevision, r.restoreCount = e.Revision, e.HistoryID
			r.mu.Unlock()
			from = e.Revision + 1
		}
	}
	return ctx.Err()
}

func (r *Recorder) handleRecordChange(c store.KeyedSession) {
	r.updateEntry(c.Key, func() *clientEntry {
		if r.entries.isCompactAtRevision(c.Key, c.Revision) {
			return nil // the event is this server's own write
		}
		e := r.entries.get(c.Key)
		if e == nil {
			if c.Session == nil || c.Session.Offline || c.Session.Incarnation != r.cfg.Incarnation {
				return nil
			}
			// The record shows the client as online here, but it has no session. Either a write without a
			// response has succeeded after all, or etcd was restored from a backup, and the client may be
			// elsewhere.
			e = r.entries.add(c.Key)
			e.setRecord(*c.Session)
			e.lastSeenMillis, e.hasExpired = c.Session.Since, true
		}
		e.onWatchEvent(r.observeRecord(e, c.Revision, c.Revision, c.Session))
		return e
	})
}

// resync recovers from changes that the watch may have missed. It reads the records of all clients that are
// connected here, and all records that name this process. If restoreCount has changed, it discards all known
// revisions.
func (r *Recorder) resync(ctx context.Context, restoreCount uint32) {
	r.mu.Lock()
	dataLost := restoreCount != r.restoreCount
	r.restoreCount, r.watchRevision = restoreCount, 0
	if dataLost {
		r.storeRecoveredAt = time.Now() // delays offline records until the other servers have rewritten their sessions
	}
	r.cfg.Logger.Info("The watch may have missed changes, reading all sessions of this server again",
		"sessions", r.entries.len(), "historyLost", dataLost)
	r.entries.expandAll()
	for e := range r.entries.all() {
		if dataLost {
			e.onStoreRestored()
		}
		e.requireRead()
		r.reconcileEntry(e)
	}
	r.mu.Unlock()
	for ctx.Err() == nil {
		err := r.relistOwnRecords(ctx)
		if err == nil {
			return
		}
		r.cfg.Logger.Warn("Can't list the sessions of this server, trying again", "error", err)
		_ = timing.Sleep(ctx, time.Second)
	}
}

// relistOwnRecords lists the records that show a client as online at this process, and handles each like a
// watch event.
func (r *Recorder) relistOwnRecords(ctx context.Context) error {
	for c, err := range r.cfg.Store.ListServerSessions(ctx, r.cfg.Server, r.cfg.Incarnation) {
		if err != nil {
			return err
		}
		r.handleRecordChange(c)
	}
	return nil
}

// runMonitor checks for pauses of this process (gaps) and for failures of the store until the context ends.
func (r *Recorder) runMonitor(ctx context.Context) error {
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		r.mu.Lock()
		r.updateStoreAvailability(time.Now())
		r.handleGaps()
		paused, gaps := r.writesPaused, r.handledGaps
		r.mu.Unlock()
		if paused && r.awaitWatchCatchUp(ctx) {
			r.resumeWrites(gaps)
		}
		r.wakeWriterIfQueued()
		r.dropUnprovenSessions(time.Now())
	}
}

// dropUnprovenSessions forces clients to reconnect if they have sent no packet within proofTimeout that
// proves that they are still connected.
func (r *Recorder) dropUnprovenSessions(now time.Time) {
	var timedOut []*clientEntry
	r.mu.Lock()
	for e, since := range r.unprovenSince {
		if len(timedOut) == maxReconnectsPerTick || r.writesPaused || r.isStoreUnavailable { // a client that reconnected now would be unproven again
			break
		}
		if now.Sub(since) >= proofTimeout && time.Duration(e.intervalMillis)*time.Millisecond > proofTimeout {
			timedOut = append(timedOut, e)
		}
	}
	r.mu.Unlock()
	r.updateEntries(timedOut, func(_ int, e *clientEntry) {
		if e.stateMachine.isUnproven() {
			e.lossReason = LossUnproven
		}
	})
}

// updateStoreAvailability updates isStoreUnavailable, and logs when it changes. The caller holds r.mu.
func (r *Recorder) updateStoreAvailability(now time.Time) {
	switch unavailableFor := r.cfg.Store.UnavailableFor(now); {
	case unavailableFor > storeUnavailableAfter && !r.isStoreUnavailable:
		r.isStoreUnavailable = true
		r.cfg.Logger.Warn("Rollcall's etcd doesn't answer. Clients stay connected, and their changes are written when it is back")
	case unavailableFor == 0 && r.isStoreUnavailable:
		r.isStoreUnavailable, r.storeRecoveredAt = false, now
		r.cfg.Logger.Info("Rollcall's etcd is back", "waiting", r.queuedCount)
	}
}

// noteBatchFailure notes that a batch has failed. Then other servers may be unable to write as well,
// even if the store answers other requests.
func (r *Recorder) noteBatchFailure(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastBatchFailedAt = now
}

// mustDelayOffline reports whether an offline client must not be recorded yet. While the store is down, a
// client may have moved to another server. The client needs time to send a heartbeat there, and that server
// needs time to write it. Only a silent agent is recorded in spite of a failed batch: its node may have
// failed together with a member of etcd, and the controller must find out.
func (r *Recorder) mustDelayOffline(e *clientEntry, now time.Time) bool {
	since := r.storeRecoveredAt
	if r.lastBatchFailedAt.After(since) && (!e.isAgent || !e.hasExpired) {
		since = r.lastBatchFailedAt
	}
	if r.isStoreUnavailable || since.IsZero() {
		return r.isStoreUnavailable
	}
	wait := offlineDelayAfterOutage
	if e.hasExpired {
		wait += time.Duration(e.intervalMillis)*time.Millisecond*3/2 + heartbeatSlack
	}
	return now.Before(since.Add(wait))
}

// handleGaps suspends writes if Config.GapCount has increased, for example after a pause of this process.
// Entries that aren't written yet then need a new packet from their client. The caller holds r.mu.
func (r *Recorder) handleGaps() {
	gaps := r.cfg.GapCount()
	if gaps == r.handledGaps {
		return
	}
	r.handledGaps, r.writesPaused = gaps, true
	r.metrics.gaps.Inc()
	r.cfg.Logger.Warn("This process was suspended, or cut off from etcd. It writes nothing until it has read what changed there")
	for c := range r.entries.compacted.all() {
		c.provenRevision = 0
	}
	for e := range r.entries.all() {
		e.onGap()
		r.reconcileEntry(e)
	}
}

// IsCatchingUp reports whether writes are suspended until the watch has caught up, for example after a pause
// of this process.
func (r *Recorder) IsCatchingUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.writesPaused || r.handledGaps != r.cfg.GapCount()
}

// awaitWatchCatchUp waits until the watch has reached the store's current revision. It returns false after an
// error or a timeout.
func (r *Recorder) awaitWatchCatchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	restoreCount := r.cfg.Store.DataLossCount()
	target, err := r.cfg.Store.FetchRevision(ctx)
	if err != nil || r.cfg.Store.DataLossCount() != restoreCount {
		return false
	}
	for ctx.Err() == nil {
		r.mu.Lock()
		reached := r.restoreCount == restoreCount && r.watchRevision >= target
		r.mu.Unlock()
		if reached {
			return true
		}
		if err := r.cfg.Store.RequestProgress(ctx); err != nil {
			return false
		}
		_ = timing.Sleep(ctx, 20*time.Millisecond)
	}
	return false
}

// resumeWrites allows writes again, unless Config.GapCount has increased beyond gaps in the meantime.
func (r *Recorder) resumeWrites(gaps uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handleGaps()
	if r.handledGaps == gaps {
		r.writesPaused = false
		r.cfg.Logger.Info("The watch has caught up, writing changes again", "waiting", r.queuedCount)
	}
}

func (r *Recorder) wakeWriterIfQueued() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.queuedCount > 0 && !r.writesPaused {
		timing.Wake(r.wakeWriter)
	}
}
