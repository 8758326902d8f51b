package core

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/snapshot"
)

// inputKinds are the types of inputs by their names in recordings. The names must never change.
var inputKinds = snapshot.TypeRegistry{
	"Servers":      reflect.TypeFor[Servers](),
	"Observations": reflect.TypeFor[Observations](),
	"Suspicions":   reflect.TypeFor[Suspicions](),
	"Beats":        reflect.TypeFor[Beats](),
	"Directives":   reflect.TypeFor[Directives](),
	"Pause":        reflect.TypeFor[Pause](),
	"Assignments":  reflect.TypeFor[Assignments](),
	"Due":          reflect.TypeFor[Due](),
	"Penalties":    reflect.TypeFor[Penalties](),
	"Rewound":      reflect.TypeFor[Rewound](),
	"Object":       reflect.TypeFor[Object](),
	"Slice":        reflect.TypeFor[Slice](),
	"Lease":        reflect.TypeFor[Lease](),
	"Lead":         reflect.TypeFor[Lead](),
	"Done":         reflect.TypeFor[Done](),
}

// Entry is one line of a recording: an input or a decision.
type Entry struct {
	At time.Time
	// Input is nil if the entry is a decision.
	Input Input
	// StoreAway belongs to a decision: how long etcd hadn't answered. See Decide.
	StoreAway time.Duration
	// Decided is the decision as JSON.
	Decided json.RawMessage
}

// Reader reads a recording.
type Reader struct {
	// At is when the recording began. Core is in the state that it had then.
	At   time.Time
	Core *Core

	lines *json.Decoder
	n     int // the current line
}

// NewReader reads the first line of a recording.
func NewReader(from io.Reader) (*Reader, error) {
	r := &Reader{lines: json.NewDecoder(bufio.NewReader(from))}
	l, err := r.line()
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the recording is empty")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the recording ends in its first line, so there is nothing to replay")
	case errors.As(err, new(*json.SyntaxError)), errors.As(err, new(*json.UnmarshalTypeError)), errors.As(err, new(*time.ParseError)),
		err == nil && (l.Version == 0 || l.Version == Version && l.Config == nil):
		return nil, errors.New("this isn't a recording of Rollcall. Make one with: kubectl presence record > incident.jsonl")
	case err != nil:
		return nil, err
	case l.Version != Version:
		return nil, fmt.Errorf("the recording has format %d, and this program reads format %d. Use the version of Rollcall that recorded it", l.Version, Version)
	}
	r.At = l.At
	if l.Snapshot == nil { // the Core was new
		r.Core = New(*l.Config, l.At)
		return r, nil
	}
	r.Core, err = Restore(l.Snapshot)
	return r, err
}

// Entries returns the lines after the first one. If one can't be read, its error is the last element.
func (r *Reader) Entries() iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for {
			e, err := r.next()
			if errors.Is(err, io.EOF) || !yield(e, err) || err != nil {
				return
			}
		}
	}
}

func (r *Reader) next() (Entry, error) {
	l, err := r.line()
	if err != nil {
		return Entry{}, err
	}
	e := Entry{At: l.At, Decided: l.Decision}
	if e.Decided != nil {
		var was struct {
			StoreAway time.Duration `json:"storeAway"`
		}
		if err := json.Unmarshal(l.Decision, &was); err != nil {
			return Entry{}, fmt.Errorf("line %d: %w", r.n, err)
		}
		e.StoreAway = was.StoreAway
		return e, nil
	}
	kind, known := inputKinds[l.Kind]
	if !known {
		return Entry{}, fmt.Errorf("line %d: unknown input %q", r.n, l.Kind)
	}
	if e.Input, err = unmarshalInput(kind, l.Input); err != nil {
		return Entry{}, fmt.Errorf("line %d: %w", r.n, err)
	}
	return e, nil
}

func (r *Reader) line() (l line, err error) {
	r.n++
	if err := r.lines.Decode(&l); err != nil && !errors.Is(err, io.EOF) {
		return l, fmt.Errorf("line %d: %w", r.n, err)
	} else if err != nil {
		return l, io.EOF
	}
	return l, nil
}

// Replay feeds a recording to a new Core. It hands each decision to compare: what the new Core has decided, and what the
// recording says, both as JSON.
func Replay(from io.Reader, compare func(at time.Time, now, recorded []byte) error) error {
	r, err := NewReader(from)
	if err != nil {
		return err
	}
	for e, err := range r.Entries() {
		if err != nil {
			return err
		}
		if e.Input != nil {
			r.Core.Take(e.At, e.Input)
			continue
		}
		now, err := json.Marshal(decisionLine(e.StoreAway, r.Core.Decide(e.At, e.StoreAway)))
		if err == nil {
			err = compare(e.At, now, e.Decided)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", r.n, err)
		}
	}
	return nil
}
