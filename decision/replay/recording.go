// Package replay shows what a controller has seen, decided and done, from a recording (see
// decision/core). It needs no cluster.
//
// Another version of Rollcall may have made the recording. So what happened comes from the recorded decisions. The
// package also runs today's rules, those of this program, on the recorded inputs. It keeps their results apart.
package replay

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// Recording holds the inputs that a controller has recorded. It is safe for concurrent use.
type Recording struct {
	snapshot  core.Snapshot
	startedAt time.Time
	entries   []recordingEntry
	// truncationNote describes the part of the recording that couldn't be read. It is empty if the whole
	// recording was read.
	truncationNote string
	// cachedTimeline builds the timeline on first use.
	cachedTimeline func() *Timeline
}

type recordingEntry struct {
	core.RecordingEntry
	decision core.Decision // empty if the entry is an input
}

// Read reads a recording, which may be compressed with gzip. If only its beginning can be read, the Timeline
// has a TruncationNote.
func Read(from io.Reader) (*Recording, error) {
	b := bufio.NewReaderSize(from, 1<<16)
	if magic, _ := b.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		unzipped, err := gzip.NewReader(b)
		if err != nil {
			return nil, fmt.Errorf("the gzip file can't be read: %w", err)
		}
		b = bufio.NewReaderSize(unzipped, 1<<16)
	}
	lines, err := core.NewRecordingReader(b)
	if err != nil {
		return nil, err
	}
	r := &Recording{snapshot: lines.Snapshot, startedAt: lines.StartedAt}
	r.cachedTimeline = sync.OnceValue(r.buildTimeline)
	for e, err := range lines.Entries() {
		var decision core.Decision
		if err == nil && e.Input == nil {
			decision, err = e.Decision()
			e.DecisionJSON = nil
		}
		switch {
		case err == nil:
			r.entries = append(r.entries, recordingEntry{e, decision})
			continue
		case errors.Is(err, io.ErrUnexpectedEOF):
			r.truncationNote = fmt.Sprintf("The recording is cut off after %s.", r.endTime().UTC().Format(time.DateTime))
		default:
			r.truncationNote = fmt.Sprintf("The recording can only be read until %s: %v.", r.endTime().UTC().Format(time.DateTime), err)
		}
		break
	}
	return r, nil
}

// endTime is the time of the last entry.
func (r *Recording) endTime() time.Time {
	if len(r.entries) == 0 {
		return r.startedAt
	}
	return r.entries[len(r.entries)-1].At
}

// Timeline returns what happened. The result is shared, so callers must not change it.
func (r *Recording) Timeline() *Timeline { return r.cachedTimeline() }

// buildTimeline builds two timelines, one from the recorded decisions and one from today's rules, and returns the
// first with the differences. Both take the evidence and the objects from the same Core.
func (r *Recording) buildTimeline() *Timeline {
	decider, throttle, outage := r.snapshot.NewCore(), newDecisionThrottle(r.startedAt), storeOutage{}
	recorded, today, states := newTimelineBuilder(r.startedAt), newTimelineBuilder(r.startedAt), newRecordedStates()
	recorded.recordedStates = states
	for _, in := range r.snapshot.Inputs {
		states.applyInput(in)
	}
	decide := func(at time.Time, recordedEffects []effect.Effect) {
		d := decider.Decide(at, outage.durationAt(at))
		changed := recorded.addDecision(core.Decision{JudgeResult: d.JudgeResult, EffectsToStart: recordedEffects})
		throttle.noteDecision(at, d, today.addDecision(d) || changed)
	}
	for _, e := range r.entries {
		if e.Input == nil {
			outage = storeOutage{e.StoreUnavailableFor, e.At}
			recorded.noteCanceled(e.decision.EffectKeysToStop)
			isNews := states.applyEffects(e.At, e.decision.EffectsToStart) || slices.ContainsFunc(e.decision.EffectsToStart, isAction)
			if isNews || e.StoreUnavailableFor > 0 || !throttle.nextDecisionAt(e.At).After(e.At) {
				decide(e.At, e.decision.EffectsToStart)
			}
			continue
		}
		if throttle.noteInput(e.At, e.Input) {
			decide(e.At, nil)
		}
		decider.Apply(e.At, e.Input)
		states.applyInput(e.Input)
		if done, ok := e.Input.(core.EffectDone); ok {
			recorded.addEffectResult(e.At, done.Result)
		}
	}
	t := recorded.finish(r.endTime(), r.truncationNote)
	t.TodaysRules = findOpinions(t, today.finish(r.endTime(), ""))
	if slices.ContainsFunc(t.Faults, func(f Fault) bool { return f.ByTodaysRules }) {
		t.Caveats = []string{fmt.Sprintf("The recording lacks the states of some servers or nodes, for example because a status names at most %d. "+
			"Today's rules fill these gaps.", v1alpha1.MaxNotAlive)}
	}
	return t
}

// storeOutage is how long etcd hadn't answered when the recorded controller last decided.
type storeOutage struct {
	duration   time.Duration // 0: etcd answered
	measuredAt time.Time
}

// durationAt returns how long etcd hasn't answered at a later time.
func (a storeOutage) durationAt(now time.Time) time.Duration {
	if a.duration == 0 {
		return 0
	}
	return a.duration + now.Sub(a.measuredAt)
}
