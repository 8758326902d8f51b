// Package replay shows what a controller has seen, decided and done, from a recording of its inputs (see
// internal/controller/core). It runs the controller's own decisions again, with the recorded settings or with others,
// and needs no cluster.
package replay

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// Recording holds the inputs that a controller has recorded. It is immutable, so it can be replayed
// repeatedly and concurrently.
type Recording struct {
	// initialControllerState is the state of the controller when the recording began. Each replay works on a
	// copy.
	initialControllerState *core.Core
	startedAt              time.Time
	entries                []core.RecordingEntry
	// truncationNote describes the part of the recording that couldn't be read. It is empty if the whole
	// recording was read.
	truncationNote string
	// cachedTimeline builds the timeline on first use.
	cachedTimeline func() *Timeline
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
	r := &Recording{initialControllerState: lines.Core, startedAt: lines.StartedAt}
	r.cachedTimeline = sync.OnceValue(r.buildTimeline)
	for e, err := range lines.Entries() {
		switch {
		case err == nil:
			r.entries = append(r.entries, e)
		case errors.Is(err, io.ErrUnexpectedEOF):
			r.truncationNote = fmt.Sprintf("The recording is cut off after %s.", r.endTime().UTC().Format(time.DateTime))
		default:
			r.truncationNote = fmt.Sprintf("The recording can only be read until %s: %v.", r.endTime().UTC().Format(time.DateTime), err)
		}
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

// Presences returns the newest version of each recorded Presence, by name.
func (r *Recording) Presences() []*v1alpha1.Presence {
	newest := map[types.NamespacedName]*v1alpha1.Presence{}
	see := func(in core.Input) {
		if o, ok := in.(core.ObjectUpdate); ok && o.Presence != nil && !o.Deleted {
			newest[cluster.KeyOf(o.Presence)] = o.Presence
		}
	}
	for _, in := range r.initialControllerState.StateAsInputs() {
		see(in)
	}
	for _, e := range r.entries {
		see(e.Input)
	}
	return slices.SortedFunc(maps.Values(newest), func(a, b *v1alpha1.Presence) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

// Timeline returns the events of the recording, with the recorded settings. The result is shared, so callers
// must not change it.
func (r *Recording) Timeline() *Timeline { return r.cachedTimeline() }

// buildTimeline runs the recorded controller again, with the recorded settings.
func (r *Recording) buildTimeline() *Timeline {
	decider, t, p, outage := r.initialControllerState.Copy(), newTimelineBuilder(r.startedAt), newDecisionThrottle(r.startedAt), storeOutage{}
	decide := func(at time.Time) {
		d := decider.Decide(at, outage.durationAt(at))
		p.noteDecision(at, d, t.addDecision(d))
	}
	for _, e := range r.entries {
		if e.Input == nil {
			outage = storeOutage{e.StoreUnavailableFor, e.At}
			if e.StoreUnavailableFor > 0 || !p.nextDecisionAt(e.At).After(e.At) {
				decide(e.At)
			}
			continue
		}
		if p.noteInput(e.At, e.Input) {
			decide(e.At)
		}
		decider.Apply(e.At, e.Input)
		if done, ok := e.Input.(core.EffectDone); ok {
			t.addEffectResult(e.At, done.Result)
		}
	}
	return t.finish(r.endTime(), r.truncationNote)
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
