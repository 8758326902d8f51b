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

	"github.com/rollcall-dev/rollcall/decision/snapshot"
)

// inputTypesByName maps the names in recordings to the types of inputs. The names are the stored format and
// must never change.
var inputTypesByName = snapshot.TypeRegistry{
	"Servers":      reflect.TypeFor[ServerUpdate](),
	"Observations": reflect.TypeFor[ObservationUpdate](),
	"Suspicions":   reflect.TypeFor[SuspicionUpdate](),
	"Beats":        reflect.TypeFor[AgentSessionUpdate](),
	"Directives":   reflect.TypeFor[DirectiveUpdate](),
	"Pause":        reflect.TypeFor[FailoverPauseUpdate](),
	"Assignments":  reflect.TypeFor[FallbackAssignmentUpdate](),
	"Due":          reflect.TypeFor[PendingFailbackUpdate](),
	"Penalties":    reflect.TypeFor[FlapPenaltyUpdate](),
	"Rewound":      reflect.TypeFor[StoreDataLost](),
	"Object":       reflect.TypeFor[ObjectUpdate](),
	"Ingress":      reflect.TypeFor[IngressUpdate](),
	"IngressRight": reflect.TypeFor[IngressAccessChange](),
	"Gateway":      reflect.TypeFor[GatewayObjectUpdate](),
	"GatewayRight": reflect.TypeFor[GatewayAccessChange](),
	"Slice":        reflect.TypeFor[EndpointSliceUpdate](),
	"Lease":        reflect.TypeFor[LeaseUpdate](),
	"Lead":         reflect.TypeFor[LeadershipChange](),
	"Done":         reflect.TypeFor[EffectDone](),
}

// RecordingEntry is one line of a recording: an input or a decision.
type RecordingEntry struct {
	At time.Time
	// Input is nil if the entry is a decision.
	Input Input
	// StoreUnavailableFor is how long etcd had been unreachable when the recorded decision was made.
	StoreUnavailableFor time.Duration
	DecisionJSON        json.RawMessage
}

// Decision returns the effects that the recorded controller started and stopped. A recording has no JudgeResult.
func (e RecordingEntry) Decision() (d Decision, err error) {
	var recorded recordedDecision
	if err := json.Unmarshal(e.DecisionJSON, &recorded); err != nil {
		return d, fmt.Errorf("a decision can't be read: %w", err)
	}
	for _, envelope := range recorded.EffectsToStart {
		d.EffectsToStart = append(d.EffectsToStart, envelope.Effect)
	}
	d.EffectKeysToStop = recorded.EffectKeysToStop
	return d, nil
}

// RecordingReader reads a recording.
type RecordingReader struct {
	// StartedAt is when the recording began, and Core is the controller's state at that time.
	StartedAt time.Time
	Core      *Core

	decoder    *json.Decoder
	lineNumber int
}

// NewRecordingReader reads the first line of a recording.
func NewRecordingReader(from io.Reader) (*RecordingReader, error) {
	r := &RecordingReader{decoder: json.NewDecoder(bufio.NewReader(from))}
	l, err := r.readLine()
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the recording is empty")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the recording ends in its first line, so there is nothing to replay")
	case errors.As(err, new(*json.SyntaxError)), errors.As(err, new(*json.UnmarshalTypeError)), errors.As(err, new(*time.ParseError)),
		err == nil && (l.Version == 0 || l.Version == RecordingVersion && l.Config == nil):
		return nil, errors.New("this isn't a recording of Rollcall. Make one with: kubectl presence record > incident.jsonl")
	case err != nil:
		return nil, err
	case l.Version != RecordingVersion:
		return nil, fmt.Errorf("the recording has format %d, and this program reads format %d. Use the version of Rollcall that recorded it", l.Version, RecordingVersion)
	}
	r.StartedAt = l.At
	if l.Snapshot == nil { // without a snapshot, the recording began with a new Core
		r.Core = New(*l.Config, l.At)
		return r, nil
	}
	r.Core, err = Restore(l.Snapshot)
	return r, err
}

// Entries iterates over the lines after the header. If a line can't be read, the iteration ends with its
// error.
func (r *RecordingReader) Entries() iter.Seq2[RecordingEntry, error] {
	return func(yield func(RecordingEntry, error) bool) {
		for {
			e, err := r.nextEntry()
			if errors.Is(err, io.EOF) || !yield(e, err) || err != nil {
				return
			}
		}
	}
}

func (r *RecordingReader) nextEntry() (RecordingEntry, error) {
	l, err := r.readLine()
	if err != nil {
		return RecordingEntry{}, err
	}
	e := RecordingEntry{At: l.At, DecisionJSON: l.Decision}
	if e.DecisionJSON != nil {
		var recorded struct {
			StoreUnavailableFor time.Duration `json:"storeAway"`
		}
		if err := json.Unmarshal(l.Decision, &recorded); err != nil {
			return RecordingEntry{}, fmt.Errorf("line %d: %w", r.lineNumber, err)
		}
		e.StoreUnavailableFor = recorded.StoreUnavailableFor
		return e, nil
	}
	kind, known := inputTypesByName[l.InputKind]
	if !known {
		return RecordingEntry{}, fmt.Errorf("line %d: unknown input %q", r.lineNumber, l.InputKind)
	}
	if e.Input, err = unmarshalInput(kind, l.Input); err != nil {
		return RecordingEntry{}, fmt.Errorf("line %d: %w", r.lineNumber, err)
	}
	return e, nil
}

func (r *RecordingReader) readLine() (l recordingLine, err error) {
	r.lineNumber++
	if err := r.decoder.Decode(&l); err != nil && !errors.Is(err, io.EOF) {
		return l, fmt.Errorf("line %d: %w", r.lineNumber, err)
	} else if err != nil {
		return l, io.EOF
	}
	return l, nil
}

// Replay feeds a recording to a new Core. For each decision, it calls compare with the new decision and the
// recorded one, both as JSON.
func Replay(from io.Reader, compare func(at time.Time, replayed, recorded []byte) error) error {
	r, err := NewRecordingReader(from)
	if err != nil {
		return err
	}
	for e, err := range r.Entries() {
		if err != nil {
			return err
		}
		if e.Input != nil {
			r.Core.Apply(e.At, e.Input)
			continue
		}
		replayed, err := json.Marshal(toRecordedDecision(e.StoreUnavailableFor, r.Core.Decide(e.At, e.StoreUnavailableFor)))
		if err == nil {
			err = compare(e.At, replayed, e.DecisionJSON)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", r.lineNumber, err)
		}
	}
	return nil
}
