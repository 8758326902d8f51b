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

	"github.com/rollcall-dev/rollcall/decision/effect"
)

// inputTypesByName maps the names in recordings to the types of inputs. The names are the stored format and
// must never change.
var inputTypesByName = effect.TypeRegistry{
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
	"Observers":    reflect.TypeFor[ObserverStarts](),
	"Verdicts":     reflect.TypeFor[LastVerdicts](),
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
	// StartedAt is when the recording began, and Snapshot is how things stood at that time.
	StartedAt time.Time
	Snapshot  Snapshot

	decoder    *json.Decoder
	lineNumber int
}

// ErrSnapshotVersion is the error for a snapshot that this version can't read.
var ErrSnapshotVersion = errors.New("the snapshot is from another version of Rollcall")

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
		err == nil && (l.Version <= 0 || l.Version <= RecordingVersion && l.Config == nil):
		return nil, errors.New("this isn't a recording of Rollcall. Make one with: kubectl presence record > incident.jsonl")
	case err != nil:
		return nil, err
	case l.Version > RecordingVersion:
		return nil, fmt.Errorf("the recording has format %d, and this program reads formats up to %d. Use the version of Rollcall that recorded it", l.Version, RecordingVersion)
	}
	r.StartedAt = l.At
	if l.Version == 1 {
		r.Snapshot, err = readVersion1(l)
	} else {
		r.Snapshot, err = readSnapshot(l)
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%w). Use the kubectl-presence of the version that recorded it", ErrSnapshotVersion, err)
	}
	return r, nil
}

func readSnapshot(header recordingLine) (Snapshot, error) {
	entries := make([]RecordingEntry, len(header.InitialInputs))
	for i, l := range header.InitialInputs {
		in, err := l.decodeInput()
		if err != nil {
			return Snapshot{}, err
		}
		entries[i] = RecordingEntry{At: l.At, Input: in}
	}
	return Snapshot{*header.Config, header.ControllerStartedAt, func(yield func(time.Time, Input) bool) {
		for _, e := range entries {
			if !yield(e.At, e.Input) {
				return
			}
		}
	}}, nil
}

func (l *recordingLine) decodeInput() (Input, error) {
	kind, known := inputTypesByName[l.InputKind]
	if !known {
		return nil, fmt.Errorf("unknown input %q", l.InputKind)
	}
	return unmarshalInput(kind, l.Input)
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
	if e.Input, err = l.decodeInput(); err != nil {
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
// recorded one, both as JSON. They are only sure to be equal if the recording began with its controller.
func Replay(from io.Reader, compare func(at time.Time, replayed, recorded []byte) error) error {
	r, err := NewRecordingReader(from)
	if err != nil {
		return err
	}
	c := r.Snapshot.NewCore()
	for e, err := range r.Entries() {
		if err != nil {
			return err
		}
		if e.Input != nil {
			c.Apply(e.At, e.Input)
			continue
		}
		replayed, err := json.Marshal(toRecordedDecision(e.StoreUnavailableFor, c.Decide(e.At, e.StoreUnavailableFor)))
		if err == nil {
			err = compare(e.At, replayed, e.DecisionJSON)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", r.lineNumber, err)
		}
	}
	return nil
}
