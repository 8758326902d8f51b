package recorder

import (
	"context"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// lookEvery is the time between two looks for gaps and failures of the store.
	lookEvery = 100 * time.Millisecond
	// awayAfter is how long the store may be silent before it counts as down.
	awayAfter = 5 * time.Second
	// goneAfter is how long offline clients aren't recorded after the store is back. Other
	// servers write within a second which clients they have.
	goneAfter = 3 * time.Second
	// beatSlack is added to 1.5 intervals for a client's next heartbeat.
	beatSlack = 5 * time.Second
	// proveWithin is how long a doubtful client has for a packet. A client with a longer
	// interval must reconnect. Otherwise its record would name its last server for a minute or
	// two.
	proveWithin = 5 * time.Second
	// dismissed limits how many clients must reconnect every lookEvery, because that takes more
	// CPU time than a heartbeat.
	dismissed = 20
)

// watch follows the records of all sessions until the context ends. If another process records
// a client that is connected here, this server loses the session.
func (r *Recorder) watch(ctx context.Context) error {
	var from int64
	for ctx.Err() == nil {
		var err error
		var events <-chan store.SessionEvents
		if from == 0 { // the watch must not miss what happens from here on
			var now int64
			if now, err = r.cfg.Store.Sync(ctx); err == nil {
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
		r.start.Do(func() { close(r.started) })
		for e := range events {
			if e.Gap {
				r.verify(ctx, e.History)
			}
			for _, c := range e.Changes {
				r.changed(c)
			}
			r.mu.Lock()
			r.watched, r.history = e.Revision, e.History
			r.mu.Unlock()
			from = e.Revision + 1
		}
	}
	return ctx.Err()
}

// changed handles a change of one record.
func (r *Recorder) changed(c store.KeyedSession) {
	r.change(c.Key, func() *entry {
		if r.entries.knows(c.Key, c.Revision) {
			return nil // this server has written it
		}
		e := r.entries.get(c.Key)
		if e == nil {
			if c.Session == nil || c.Session.Offline || c.Session.Incarnation != r.cfg.Incarnation {
				return nil
			}
			// The record says that a client is online here, but it isn't. Either a write
			// without an answer has succeeded after all, or etcd was restored from a backup,
			// and the client may be elsewhere.
			e = r.entries.add(c.Key)
			e.set(*c.Session)
			e.lastSeen, e.silent = c.Session.Since, true
		}
		e.seen(r.found(e, c.Revision, c.Revision, c.Session))
		return e
	})
}

// verify makes up for changes that the watch may have missed. It reads the records of all
// clients that are connected here, and those that say so. If history has changed, everything
// that was known before is meaningless.
func (r *Recorder) verify(ctx context.Context, history uint32) {
	r.mu.Lock()
	rewound := history != r.history
	r.history, r.watched = history, 0
	if rewound {
		r.back = time.Now() // other servers haven't written everything yet
	}
	r.cfg.Logger.Info("The watch may have missed changes, reading all sessions of this server again",
		"sessions", r.entries.len(), "historyLost", rewound)
	r.entries.unsettleAll()
	for e := range r.entries.each() {
		if rewound {
			e.rewind()
		}
		e.suspect()
		r.settle(e)
	}
	r.mu.Unlock()
	for ctx.Err() == nil {
		err := r.claimed(ctx)
		if err == nil {
			return
		}
		r.cfg.Logger.Warn("Can't list the sessions of this server, trying again", "error", err)
		_ = timing.Sleep(ctx, time.Second)
	}
}

// claimed looks at all records that say that a client is online here.
func (r *Recorder) claimed(ctx context.Context) error {
	for c, err := range r.cfg.Store.SessionsOf(ctx, r.cfg.Server, r.cfg.Incarnation) {
		if err != nil {
			return err
		}
		r.changed(c)
	}
	return nil
}

// observe looks for gaps and failures of the store until the context ends.
func (r *Recorder) observe(ctx context.Context) error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		r.mu.Lock()
		r.noteAway(time.Now())
		r.noteGaps()
		held, gaps := r.held, r.gaps
		r.mu.Unlock()
		if held && r.caughtUp(ctx) {
			r.release(gaps)
		}
		r.rouse()
		r.dismiss(time.Now())
	}
}

// dismiss has clients reconnect that were doubtful for too long.
func (r *Recorder) dismiss(now time.Time) {
	var given []*entry
	r.mu.Lock()
	for e, since := range r.doubtful {
		if len(given) == dismissed || r.held || r.away { // a client that reconnected now would be doubtful again
			break
		}
		if now.Sub(since) >= proveWithin && time.Duration(e.interval)*time.Millisecond > proveWithin {
			given = append(given, e)
		}
	}
	r.mu.Unlock()
	r.each(given, func(_ int, e *entry) {
		if e.machine.doubtful() {
			e.lost = Unproven
		}
	})
}

// noteAway notes whether the store is down. The caller holds r.mu.
func (r *Recorder) noteAway(now time.Time) {
	switch silent := r.cfg.Store.Away(now); {
	case silent > awayAfter && !r.away:
		r.away = true
		r.cfg.Logger.Warn("Rollcall's etcd doesn't answer. Clients stay connected, and their changes are written when it is back")
	case silent == 0 && r.away:
		r.away, r.back = false, now
		r.cfg.Logger.Info("Rollcall's etcd is back", "waiting", r.waiting)
	}
}

// troubled notes that a batch has failed. Then other servers may be unable to write as well,
// even if the store answers other requests.
func (r *Recorder) troubled(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = now
}

// tooSoon reports whether an offline client must not be recorded yet. While the store is down,
// a client may have moved to another server. It must have time to send a heartbeat there, and
// that server to write it. Only a silent agent is recorded in spite of a failed batch: its node
// may have failed together with a member of etcd, and the controller must find out.
func (r *Recorder) tooSoon(e *entry, now time.Time) bool {
	since := r.back
	if r.failed.After(since) && (!e.witness || !e.silent) {
		since = r.failed
	}
	if r.away || since.IsZero() {
		return r.away
	}
	wait := goneAfter
	if e.silent {
		wait += time.Duration(e.interval)*time.Millisecond*3/2 + beatSlack
	}
	return now.Before(since.Add(wait))
}

// noteGaps handles new gaps: entries that aren't written yet need a new packet. The caller
// holds r.mu.
func (r *Recorder) noteGaps() {
	gaps := r.cfg.Gaps()
	if gaps == r.gaps {
		return
	}
	r.gaps, r.held = gaps, true
	r.metrics.gaps.Inc()
	r.cfg.Logger.Warn("This process was suspended, or cut off from etcd. It writes nothing until it has read what changed there")
	for c := range r.entries.settled.each() {
		c.proof = 0
	}
	for e := range r.entries.each() {
		e.gap()
		r.settle(e)
	}
}

// Behind reports whether nothing is written because of a gap.
func (r *Recorder) Behind() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.held || r.gaps != r.cfg.Gaps()
}

// caughtUp reports whether the watch has reached the present state of the store.
func (r *Recorder) caughtUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	history := r.cfg.Store.Rewinds()
	target, err := r.cfg.Store.Sync(ctx)
	if err != nil || r.cfg.Store.Rewinds() != history {
		return false
	}
	for ctx.Err() == nil {
		r.mu.Lock()
		reached := r.history == history && r.watched >= target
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

// release allows writes again, unless there was another gap.
func (r *Recorder) release(gaps uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noteGaps()
	if r.gaps == gaps {
		r.held = false
		r.cfg.Logger.Info("The watch has caught up, writing changes again", "waiting", r.waiting)
	}
}

// rouse wakes a writer.
func (r *Recorder) rouse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting > 0 && !r.held {
		timing.Wake(r.wake)
	}
}
