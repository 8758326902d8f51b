// Package recording keeps the latest inputs and decisions of a controller, so that people can replay an incident. The
// recording is compressed, and only in memory.
//
// A recording consists of segments. Each begins with a snapshot of the core, so the others can still be replayed after
// the oldest one is dropped. Package core describes the lines.
package recording

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// parts is about how many segments a recording has. With more segments, snapshots take a larger share of the memory.
// With fewer, a larger part of the recording is lost when one is dropped.
const parts = 6

// maxWaiting is how many entries may wait until they are written. It is enough for all objects of a cluster with 5,000
// nodes and 30,000 pods, which arrive at once when a controller starts.
const maxWaiting = 1 << 16

// Config of a Recording.
type Config struct {
	// Time is how far back the recording goes, and Memory is the limit for its size in bytes. If one of them is 0,
	// nothing is recorded.
	Time   time.Duration
	Memory int64
	Logger *slog.Logger
}

// Recording is what one controller has recorded. The controller's loop calls Begin, Input and Decision,
// which don't wait. If too many entries wait to be written, the recording starts anew with the next snapshot. A nil
// Recording records nothing.
type Recording struct {
	cfg   Config
	next  time.Time     // when the loop should begin another segment
	begun int64         // how many segments the loop has begun
	gap   bool          // entries were dropped, and the loop hasn't begun another segment since
	full  atomic.Int64  // the number of the last segment that has become too large, so that the loop should begin another
	over  atomic.Bool   // recording has stopped after an error
	wake  chan struct{} // has an element if there are entries

	mu      sync.Mutex
	entries []entry // not written into a segment yet

	writing  sync.Mutex // held while segments change
	segments []*segment // the oldest first
	written  int64      // the number of the newest one
	fault    error      // the error that stopped the recording
}

// entry is a line to write. It refers to values that never change.
type entry struct {
	at       time.Time
	snapshot *core.Snapshot // begins a segment
	number   int64          // of that segment
	anew     bool           // entries before that segment were dropped
	input    core.Input
	decision core.Decision
	away     time.Duration
}

// New makes a Recording. It is nil if nothing should be recorded.
func New(cfg Config) *Recording {
	if cfg.Time <= 0 || cfg.Memory <= 0 {
		return nil
	}
	return &Recording{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Due tells whether to call Begin now. Only the loop may ask.
func (r *Recording) Due(now time.Time) bool {
	return r != nil && !r.over.Load() && (r.gap || !now.Before(r.next) || r.full.Load() == r.begun)
}

// Begin begins a segment with a snapshot of the core.
func (r *Recording) Begin(now time.Time, of core.Snapshot) {
	if r == nil {
		return
	}
	r.next = now.Add(r.cfg.Time / parts)
	r.begun++
	e := entry{at: now, snapshot: &of, number: r.begun, anew: r.gap}
	r.gap = false
	r.add(e)
}

// Input records an input that the core takes.
func (r *Recording) Input(now time.Time, in core.Input) { r.add(entry{at: now, input: in}) }

// Decision records what the core has decided.
func (r *Recording) Decision(now time.Time, storeAway time.Duration, d core.Decision) {
	d.Result = nil // it follows from the inputs
	r.add(entry{at: now, decision: d, away: storeAway})
}

func (r *Recording) add(e entry) {
	if r == nil || r.gap || r.over.Load() {
		return
	}
	r.mu.Lock()
	if r.gap = len(r.entries) == maxWaiting; r.gap {
		r.entries = nil
	} else {
		r.entries = append(r.entries, e)
	}
	r.mu.Unlock()
	timing.Wake(r.wake)
}

// Run writes entries into segments until the context ends.
func (r *Recording) Run(ctx context.Context) error {
	if r == nil {
		return nil
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
			r.writing.Lock()
			r.write()
			r.writing.Unlock()
		}
	}
}

// write writes all entries. The caller holds r.writing.
func (r *Recording) write() {
	r.mu.Lock()
	entries := r.entries
	r.entries = nil
	r.mu.Unlock()
	for _, e := range entries {
		if r.over.Load() {
			return
		}
		if err := r.put(e); err != nil {
			r.fault, r.segments = err, nil
			r.over.Store(true)
			r.cfg.Logger.Error("The recording for kubectl presence record has ended", "error", err)
		}
	}
	r.drop()
}

func (r *Recording) put(e entry) error {
	if e.snapshot != nil {
		s, err := begin(e.at, *e.snapshot)
		if err != nil {
			return err
		}
		if n := int64(len(s.snapshot)); n > r.cfg.Memory/4 { // otherwise only the newest segment might fit, which may be empty
			return fmt.Errorf("a snapshot of this cluster takes %d MiB: raise --recording-memory (Helm value controller.recording.memory) to at least ten times as much", n>>20+1)
		}
		if e.anew { // without the dropped entries, a replay of the earlier segments can't lead to this one
			r.cfg.Logger.Warn("The recording for kubectl presence record starts again without its earlier part, because the controller was too busy")
			r.segments = nil
		}
		if n := len(r.segments); n > 0 {
			if err := r.segments[n-1].end(); err != nil {
				return err
			}
		}
		r.segments, r.written = append(r.segments, s), e.number
		return nil
	}
	current := r.segments[len(r.segments)-1]
	current.last = e.at
	if int64(current.lines.Len()) > r.cfg.Memory/parts {
		r.full.Store(r.written)
	}
	if e.input != nil {
		return current.record.Input(e.at, e.input)
	}
	return current.record.Decision(e.at, e.away, e.decision)
}

// drop removes the oldest segments while the recording is longer or larger than it should be.
func (r *Recording) drop() {
	size := int64(0)
	for _, s := range r.segments {
		size += s.size()
	}
	for len(r.segments) > 1 && (size > r.cfg.Memory || r.segments[len(r.segments)-1].last.Sub(r.segments[1].began) >= r.cfg.Time) {
		size -= r.segments[0].size()
		r.segments = slices.Delete(r.segments, 0, 1)
	}
}
