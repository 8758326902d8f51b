package recorder

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// stallCheckInterval is how often the Recorder checks whether this process stalled, and whether the
	// store is available.
	stallCheckInterval = 100 * time.Millisecond
	// storeUnavailableAfter is how long the store may fail to respond before it counts as unavailable.
	storeUnavailableAfter = 5 * time.Second
	// offlineDelayAfterOutage is how long the Recorder waits after a store outage before it records any
	// client as offline. Such a client may have moved to another server, which needs up to a second to record
	// that.
	offlineDelayAfterOutage = 3 * time.Second
	// heartbeatWaitMargin is extra time, on top of 1.5 heartbeat intervals, that a silent client gets after a
	// store outage to send a heartbeat to another server.
	heartbeatWaitMargin = 5 * time.Second
	// wakeUpRetryTime is how long a client that may sleep gets after a failed batch, to repeat a refused wake-up.
	wakeUpRetryTime = time.Minute
	// clientPacketTimeout is how long the Recorder waits for the packet that it needs before it can record a
	// client as online. After this time, a client with a longer heartbeat interval is forced to reconnect.
	// Otherwise its record would keep naming its previous server for a minute or two.
	clientPacketTimeout = 5 * time.Second
	// maxForcedReconnectsPerTick limits how many clients are forced to reconnect in each stallCheckInterval, because a
	// reconnect takes more CPU time than a heartbeat.
	maxForcedReconnectsPerTick = 20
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
			if e.MayHaveMissedChanges {
				r.resync(ctx, e.HistoryID)
			}
			for _, c := range e.Changes {
				r.handleRecordChange(c)
			}
			r.mu.Lock()
			r.watchRevision, r.storeRestoreCount = e.Revision, e.HistoryID
			r.mu.Unlock()
			from = e.Revision + 1
		}
	}
	return ctx.Err()
}

func (r *Recorder) handleRecordChange(c store.KeyedSession) {
	r.updateEntry(c.Key, func() *clientEntry {
		if r.clientEntries.hasCompactEntryAtRevision(c.Key, c.Revision) {
			return nil // the entry already reflects this event, which is usually this server's own write
		}
		e := r.clientEntries.get(c.Key)
		if e == nil {
			if c.Session == nil || c.Session.Offline || c.Session.Incarnation != r.cfg.Incarnation {
				return nil
			}
			// The store shows the client as online at this server, but the server has no session for it.
			// Either a write that got no response has succeeded after all, or etcd was restored from a backup
			// and the client may be at another server by now. Create an entry, so that the record is
			// corrected.
			e = r.clientEntries.add(c.Key)
			e.setRecord(*c.Session)
			e.lastSeenMillis, e.hasSessionExpired = c.Session.Since, true
		}
		e.onWatchEvent(r.compareStoredRecord(e, c.Revision, c.Revision, c.Session))
		return e
	})
}

// resync recovers from changes that the watch may have missed. It rereads the records of all connected
// clients, and all records that name this process. If storeRestoreCount shows that the store was restored from a
// backup, it also discards all known revisions.
func (r *Recorder) resync(ctx context.Context, restoreCount uint32) {
	r.mu.Lock()
	dataLost := restoreCount != r.storeRestoreCount
	r.storeRestoreCount, r.watchRevision = restoreCount, 0
	if dataLost {
		r.storeRecoveredAt = time.Now() // delays offline records until the other servers have rewritten their sessions
	}
	r.cfg.Logger.Info("The watch may have missed changes, reading all sessions of this server again",
		"sessions", r.clientEntries.len(), "historyLost", dataLost)
	r.clientEntries.expandAll()
	for e := range r.clientEntries.all() {
		if dataLost {
			e.onStoreRestored()
		}
		e.requestRecordRead()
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

// monitorStallsAndStore periodically checks whether this process stalled and whether the store is
// available, until the context ends.
func (r *Recorder) monitorStallsAndStore(ctx context.Context) error {
	var tick timing.Ticker
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.Next(stallCheckInterval):
		}
		r.mu.Lock()
		r.updateStoreAvailability(time.Now())
		r.holdWritesAfterGap()
		isHeld, gaps := r.areWritesHeld, r.lastHandledGapCount
		r.mu.Unlock()
		if isHeld && r.awaitWatchCatchUp(ctx) {
			r.resumeWrites(gaps)
		}
		r.wakeWriterIfQueued()
		r.disconnectUnconfirmedClients(time.Now())
	}
}

// disconnectUnconfirmedClients forces a reconnect of clients that can't be recorded as online because they
// have sent no packet for clientPacketTimeout.
func (r *Recorder) disconnectUnconfirmedClients(now time.Time) {
	var timedOut []*clientEntry
	r.mu.Lock()
	for e, since := range r.awaitingPacketSince {
		if len(timedOut) == maxForcedReconnectsPerTick || r.areWritesHeld || r.isStoreUnavailable { // a reconnect is useless while the Recorder can't write, because the client would have to send yet another packet
			break
		}
		if now.Sub(since) >= clientPacketTimeout && time.Duration(e.intervalMillis)*time.Millisecond > clientPacketTimeout {
			timedOut = append(timedOut, e)
		}
	}
	r.mu.Unlock()
	r.updateEntries(timedOut, func(_ int, e *clientEntry) {
		if e.clientStateMachine.isAwaitingProofOfLife() {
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

// noteBatchFailure records the time of a failed batch. Other servers may be unable to write at that time too,
// even if the store still answers other requests.
func (r *Recorder) noteBatchFailure(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.doWritesFailLocked(now) {
		r.batchesFailSince = now
	}
	r.lastBatchFailedAt = now
	if now.Sub(r.batchesFailSince) > storeUnavailableAfter {
		r.lastWriteOutageAt = now
	}
}

// CanWrite reports whether a client that connects now is likely to be recorded without sending a later packet.
func (r *Recorder) CanWrite(now time.Time) bool {
	return r.cfg.Store.UnavailableFor(now) < storeRequestTimeout && !r.DoWritesFail(now) && !r.IsCatchingUp()
}

// DoWritesFail reports whether a batch has failed within the last two request timeouts. This can affect a single
// heartbeat server: if its etcd member has no leader, its writes time out while those of other servers succeed.
func (r *Recorder) DoWritesFail(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.doWritesFailLocked(now)
}

func (r *Recorder) doWritesFailLocked(now time.Time) bool {
	return now.Before(r.lastBatchFailedAt.Add(2 * storeRequestTimeout)) // the next attempt has ended by then
}

// mustDelayOfflineWrite reports whether it is too soon after a store outage or a failed batch to record a
// client as offline. During the outage, the client may have moved to another server, which needs time to get
// a heartbeat and to record it. A failed batch alone doesn't delay the record of a silent node agent, because
// the agent's node may have failed together with an etcd member, and the controller must learn of that.
func (r *Recorder) mustDelayOfflineWrite(e *clientEntry, now time.Time) bool {
	since := r.storeRecoveredAt
	if r.lastBatchFailedAt.After(since) && (!e.isAgent || !e.hasSessionExpired) {
		since = r.lastBatchFailedAt
	}
	if r.isStoreUnavailable || since.IsZero() {
		return r.isStoreUnavailable
	}
	wait := offlineDelayAfterOutage
	if e.hasSessionExpired {
		wait += time.Duration(e.intervalMillis)*time.Millisecond*3/2 + heartbeatWaitMargin
	}
	if !now.Before(since.Add(wait)) {
		return false
	}
	if now.Sub(since) >= wakeUpRetryTime && r.cfg.MaySleep != nil && r.cfg.MaySleep(e.key()) {
		// Only an outage can cost a wake-up. With long sleeps, one failed batch a day would delay the write forever.
		return now.Before(timing.Latest(r.storeRecoveredAt, r.lastWriteOutageAt).Add(wait))
	}
	return true
}

// holdWritesAfterGap holds writes if Config.GapCount has increased, for example after a stall of this process.
// Entries that aren't written yet then need a new packet from their client. The caller holds r.mu.
func (r *Recorder) holdWritesAfterGap() {
	gaps := r.cfg.GapCount()
	if gaps == r.lastHandledGapCount {
		return
	}
	r.lastHandledGapCount, r.areWritesHeld = gaps, true
	r.metrics.stallsAndLeaseLosses.Inc()
	r.cfg.Logger.Warn("This process was suspended, or cut off from etcd. It writes nothing until it has read what changed there")
	clear(r.awaitingPacketSince) // start the wait again, because a reconnect proves nothing to a process that keeps stalling
	for c := range r.clientEntries.compactEntries.all() {
		c.lastPacketRevision = 0
	}
	for e := range r.clientEntries.all() {
		e.onStallOrLeaseLoss()
		r.reconcileEntry(e)
	}
}

// IsCatchingUp reports whether writes are held until the watch has caught up, for example after a stall
// of this process.
func (r *Recorder) IsCatchingUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.areWritesHeld || r.lastHandledGapCount != r.cfg.GapCount()
}

// awaitWatchCatchUp waits until the watch has reached the store's current revision. It returns false after an
// error or a timeout.
func (r *Recorder) awaitWatchCatchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeRequestTimeout)
	defer cancel()
	restoreCount := r.cfg.Store.DataLossCount()
	target, err := r.cfg.Store.FetchRevision(ctx)
	if err != nil || r.cfg.Store.DataLossCount() != restoreCount {
		return false
	}
	for ctx.Err() == nil {
		r.mu.Lock()
		reached := r.storeRestoreCount == restoreCount && r.watchRevision >= target
		r.mu.Unlock()
		if reached {
			return true
		}
		if err := r.cfg.Store.RequestWatchProgress(ctx); err != nil {
			return false
		}
		_ = timing.Sleep(ctx, 20*time.Millisecond)
	}
	return false
}

// resumeWrites allows writes again. It does nothing if Config.GapCount no longer equals gaps, which means
// that this process stalled or lost its lease again.
func (r *Recorder) resumeWrites(gaps uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holdWritesAfterGap()
	if r.lastHandledGapCount == gaps {
		r.areWritesHeld = false
		r.cfg.Logger.Info("The watch has caught up, writing changes again", "waiting", r.queuedCount)
	}
}

func (r *Recorder) wakeWriterIfQueued() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.queuedCount > 0 && !r.areWritesHeld {
		timing.Wake(r.wakeWriter)
	}
}
