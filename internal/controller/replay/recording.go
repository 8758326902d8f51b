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

// Recording is what a controller has recorded. It never changes, so it can be played several times, also at once.
type Recording struct {
	// core is as it was when the recording began. Each replay copies it.
	core    *core.Core
	began   time.Time
	entries []core.Entry
	// missing says what couldn't be read. It is empty if everything could.
	missing string
	// story is what happened. It is made when somebody first asks for it.
	story func() *Story
}

// Read reads a recording, which may be compressed with gzip. If only its beginning can be read, the Story says so
// in Missing.
func Read(from io.Reader) (*Recording, error) {
	b := bufio.NewReaderSize(from, 1<<16)
	if magic, _ := b.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		unzipped, err := gzip.NewReader(b)
		if err != nil {
			return nil, fmt.Errorf("the gzip file can't be read: %w", err)
		}
		b = bufio.NewReaderSize(unzipped, 1<<16)
	}
	lines, err := core.NewReader(b)
	if err != nil {
		return nil, err
	}
	r := &Recording{core: lines.Core, began: lines.At}
	r.story = sync.OnceValue(r.tell)
	for e, err := range lines.Entries() {
		switch {
		case err == nil:
			r.entries = append(r.entries, e)
		case errors.Is(err, io.ErrUnexpectedEOF):
			r.missing = fmt.Sprintf("The recording is cut off after %s.", r.end().UTC().Format(time.DateTime))
		default:
			r.missing = fmt.Sprintf("The recording can only be read until %s: %v.", r.end().UTC().Format(time.DateTime), err)
		}
	}
	return r, nil
}

// end is the time of the last entry.
func (r *Recording) end() time.Time {
	if len(r.entries) == 0 {
		return r.began
	}
	return r.entries[len(r.entries)-1].At
}

// Presences returns the newest version of each recorded Presence, by name.
func (r *Recording) Presences() []*v1alpha1.Presence {
	newest := map[types.NamespacedName]*v1alpha1.Presence{}
	see := func(in core.Input) {
		if o, ok := in.(core.Object); ok && o.Presence != nil && !o.Deleted {
			newest[cluster.KeyOf(o.Presence)] = o.Presence
		}
	}
	for _, in := range r.core.Known() {
		see(in)
	}
	for _, e := range r.entries {
		see(e.Input)
	}
	return slices.SortedFunc(maps.Values(newest), func(a, b *v1alpha1.Presence) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

// Story returns what happened. Callers must not change it: others may have it, too.
func (r *Recording) Story() *Story { return r.story() }

// tell runs the recorded controller again, with the recorded settings.
func (r *Recording) tell() *Story {
	decider, t, p, away := r.core.Copy(), newTeller(r.began), newPace(r.began), absence{}
	decide := func(at time.Time) {
		d := decider.Decide(at, away.at(at))
		p.did(at, d, t.decided(d))
	}
	for _, e := range r.entries {
		if e.Input == nil {
			away = absence{e.StoreAway, e.At}
			if e.StoreAway > 0 || !p.next(e.At).After(e.At) {
				decide(e.At)
			}
			continue
		}
		if p.take(e.At, e.Input) {
			decide(e.At)
		}
		decider.Take(e.At, e.Input)
		if done, ok := e.Input.(core.Done); ok {
			t.result(e.At, done.Result)
		}
	}
	return t.end(r.end(), r.missing)
}

// absence is how long etcd hadn't answered when the recorded controller last decided.
type absence struct {
	lasted  time.Duration // 0: etcd answered
	decided time.Time
}

// at returns how long etcd hasn't answered at a later time.
func (a absence) at(now time.Time) time.Duration {
	if a.lasted == 0 {
		return 0
	}
	return a.lasted + now.Sub(a.decided)
}
