// Package recording keeps the latest inputs and decisions of a controller, so that users can replay an
// incident. The recording is compressed, and only in memory.
//
// A recording consists of segments. Each begins with a core.Snapshot, so the remaining segments can
// still be replayed after the oldest one is dropped. Package core defines the format of the lines.
package recording

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// targetSegmentCount is about how many segments a recording has. With more segments, snapshots take a larger share of the memory.
// With fewer, a larger part of the recording is lost when one is dropped.
const targetSegmentCount = 6

// maxPendingEntries is how many entries may wait until they are written. It is enough for all objects of a cluster with 5,000
// nodes and 150,000 pods, which arrive at once when a controller starts.
const maxPendingEntries = 1 << 18

// Config configures a Recording.
type Config struct {
	// Time is how far back the recording goes, and Memory limits its size in bytes. If one of them is 0,
	// nothing is recorded.
	Time   time.Duration
	Memory int64
	Logger *slog.Logger
}

// Recording holds the recent inputs and decisions of one controller. The control loop calls Begin, Input and
// Decision, which don't block. If too many entries are waiting to be written, the recording restarts at the
// next snapshot. If memory is short, it stops for the time of a segment. A nil Recording records nothing.
type Recording struct {
	cfg                         Config
	isMemoryShort               func() bool
	nextSegmentAt, stoppedUntil time.Time
	startedSegmentCount         int64
	hasDroppedEntries           bool          // true if entries were dropped and no new segment has begun since
	lastOversizedSegmentNumber  atomic.Int64  // a new segment is needed if this is the current segment's number
	hasFailed                   atomic.Bool   // recording has stopped after an error
	wake                        chan struct{} // signals that entries are pending

	mu             sync.Mutex
	pendingEntries []pendingEntry

	segmentsMu          sync.Mutex          // held while segments change
	segments            []*recordingSegment // the oldest first
	newestSegmentNumber int64
	fatalErr            error // the error that stopped the recording
}

// pendingEntry is a snapshot, input or decision that is waiting to be written to the recording. It refers
// only to immutable values.
type pendingEntry struct {
	at                    time.Time
	snapshot              *core.Snapshot // if set, the entry starts a segment
	segmentNumber         int64          // set only together with snapshot
	followsDroppedEntries bool           // set only together with snapshot
	input                 core.Input
	decision              core.Decision
	storeUnavailableFor   time.Duration
}

// New returns a Recording, or nil if nothing should be recorded.
func New(cfg Config) *Recording {
	if cfg.Time <= 0 || cfg.Memory <= 0 {
		return nil
	}
	return &Recording{cfg: cfg, isMemoryShort: isMemoryShort, wake: make(chan struct{}, 1)}
}

// NeedsNewSegment reports whether Begin should be called now. Only the controller's loop may call it.
func (r *Recording) NeedsNewSegment(now time.Time) bool {
	if r == nil || r.hasFailed.Load() || now.Before(r.stoppedUntil) {
		return false
	}
	return r.hasDroppedEntries || !now.Before(r.nextSegmentAt) || r.lastOversizedSegmentNumber.Load() == r.startedSegmentCount
}

// Begin starts a segment with a snapshot of the core.
func (r *Recording) Begin(now time.Time, snapshot core.Snapshot) {
	if r == nil {
		return
	}
	r.nextSegmentAt = now.Add(r.cfg.Time / targetSegmentCount)
	r.startedSegmentCount++
	e := pendingEntry{at: now, snapshot: &snapshot, segmentNumber: r.startedSegmentCount, followsDroppedEntries: r.hasDroppedEntries}
	r.hasDroppedEntries = false
	r.enqueueEntry(e)
}

// Input records an input that is passed to the core.
func (r *Recording) Input(now time.Time, in core.Input) {
	r.enqueueEntry(pendingEntry{at: now, input: in})
}

// Decision records what the core has decided.
func (r *Recording) Decision(now time.Time, storeUnavailableFor time.Duration, d core.Decision) {
	d.JudgeResult = nil // a replay recomputes the result from the inputs
	r.enqueueEntry(pendingEntry{at: now, decision: d, storeUnavailableFor: storeUnavailableFor})
	if r != nil && !now.Before(r.stoppedUntil) && r.isMemoryShort() {
		r.hasDroppedEntries, r.stoppedUntil = true, now.Add(r.cfg.Time/targetSegmentCount)
		r.cfg.Logger.Warn("The recording for kubectl presence record pauses, because the controller is near its memory limit. Raise that limit", "until", r.stoppedUntil)
	}
}

func (r *Recording) enqueueEntry(e pendingEntry) {
	if r == nil || r.hasDroppedEntries || r.hasFailed.Load() {
		return
	}
	r.mu.Lock()
	r.hasDroppedEntries = len(r.pendingEntries) == maxPendingEntries
	if r.hasDroppedEntries {
		r.pendingEntries = nil
	} else {
		r.pendingEntries = append(r.pendingEntries, e)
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
			r.segmentsMu.Lock()
			r.writePendingEntries()
			r.segmentsMu.Unlock()
		}
	}
}

// writePendingEntries moves all pending entries into segments. The caller holds r.segmentsMu.
func (r *Recording) writePendingEntries() {
	r.mu.Lock()
	entries := r.pendingEntries
	r.pendingEntries = nil
	r.mu.Unlock()
	for _, e := range entries {
		if r.hasFailed.Load() {
			return
		}
		if err := r.writeEntry(e); err != nil {
			r.fatalErr, r.segments = err, nil
			r.hasFailed.Store(true)
			r.cfg.Logger.Error("The recording for kubectl presence record has ended", "error", err)
		}
	}
	r.dropOldSegments()
}

func (r *Recording) writeEntry(e pendingEntry) error {
	if e.snapshot != nil {
		s, err := newSegment(e.at, *e.snapshot)
		if err != nil {
			return err
		}
		if n := int64(len(s.compressedSnapshot)); n > r.cfg.Memory/4 { // reject a snapshot this large, because then only the newest segment might fit in memory, and it may be empty
			return fmt.Errorf("a snapshot of this cluster takes %d MiB: raise --recording-memory (Helm value controller.recording.memory) to at least ten times as much", n>>20+1)
		}
		if e.followsDroppedEntries { // entries are missing, so earlier segments can't be replayed up to this one
			r.cfg.Logger.Warn("The recording for kubectl presence record starts again without its earlier part, because the controller was too busy")
			r.segments = nil
		}
		if n := len(r.segments); n > 0 {
			if err := r.segments[n-1].finishWriting(); err != nil {
				return err
			}
		}
		r.segments, r.newestSegmentNumber = append(r.segments, s), e.segmentNumber
		return nil
	}
	current := r.segments[len(r.segments)-1]
	current.lastEntryAt = e.at
	if int64(current.compressedLines.Len()) > r.cfg.Memory/targetSegmentCount {
		r.lastOversizedSegmentNumber.Store(r.newestSegmentNumber)
	}
	if e.input != nil {
		return current.recorder.WriteInput(e.at, e.input)
	}
	return current.recorder.WriteDecision(e.at, e.storeUnavailableFor, e.decision)
}

// dropOldSegments removes the oldest segments while the recording is longer or larger than it should be.
func (r *Recording) dropOldSegments() {
	size := int64(0)
	for _, s := range r.segments {
		size += s.memoryBytes()
	}
	for len(r.segments) > 1 && (size > r.cfg.Memory || r.segments[len(r.segments)-1].lastEntryAt.Sub(r.segments[1].startedAt) >= r.cfg.Time) {
		size -= r.segments[0].memoryBytes()
		r.segments = slices.Delete(r.segments, 0, 1)
	}
}
