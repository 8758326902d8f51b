package core

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// RecordingVersion is the version of the format that a Recorder writes. Format 1 differs only in its first line.
const RecordingVersion = 2

// recordingLine is one line of a recording: the header, an input, or a decision.
type recordingLine struct {
	At time.Time `json:"at"`
	// The header has Version, Config, and a Snapshot: ControllerStartedAt and InitialInputs, or Dump in format 1.
	Version             int             `json:"version,omitempty"`
	Config              *Config         `json:"config,omitempty"`
	ControllerStartedAt time.Time       `json:"started,omitzero"`
	InitialInputs       []recordingLine `json:"inputs,omitempty"`
	Dump                json.RawMessage `json:"snapshot,omitempty"`
	// InputKind is the name of the input's type, and Input is the input as JSON.
	InputKind string          `json:"kind,omitempty"`
	Input     json.RawMessage `json:"input,omitempty"`
	Decision  json.RawMessage `json:"decision,omitempty"`
}

// recordedDecision is the JSON form of a Decision in a recording.
type recordedDecision struct {
	StoreUnavailableFor time.Duration     `json:"storeAway,omitempty"`
	EffectsToStart      []effect.Envelope `json:"start,omitempty"`
	EffectKeysToStop    []string          `json:"stop,omitempty"`
}

// Recorder writes all inputs and decisions of a Core as JSON lines. A nil Recorder writes nothing.
type Recorder struct {
	out     io.Writer
	encoder *json.Encoder
}

// NewRecorder returns a Recorder. Call WriteHeader first.
func NewRecorder(to io.Writer) *Recorder { return &Recorder{to, json.NewEncoder(to)} }

// WriteHeader writes the first line. The snapshot can be large, so it is streamed and not built in memory.
func (r *Recorder) WriteHeader(now time.Time, s Snapshot) error {
	if r == nil {
		return nil
	}
	head, err := json.Marshal(recordingLine{At: now, Version: RecordingVersion, Config: &s.cfg, ControllerStartedAt: s.startedAt})
	if err != nil {
		return err
	}
	out, separator := bufio.NewWriterSize(r.out, 64<<10), "" // Flush returns the errors of all writes
	_, _ = out.Write(append(bytes.TrimSuffix(head, []byte("}")), `,"inputs":[`...))
	var line bytes.Buffer
	lines := NewRecorder(&line)
	for at, in := range s.Inputs {
		line.Reset()
		if err := lines.WriteInput(at, in); err != nil {
			return err
		}
		_, _ = out.WriteString(separator)
		_, _ = out.Write(bytes.TrimSuffix(line.Bytes(), []byte("\n")))
		separator = ","
	}
	_, _ = out.WriteString("]}\n")
	return out.Flush()
}

// WriteInput records an input of the Core.
func (r *Recorder) WriteInput(now time.Time, in Input) error {
	if r == nil {
		return nil
	}
	kind, err := inputTypesByName.NameOf(reflect.TypeOf(in))
	if err != nil {
		return err
	}
	return r.encoder.Encode(struct { // a recordingLine would encode the input twice
		At    time.Time `json:"at"`
		Kind  string    `json:"kind"`
		Input any       `json:"input"`
	}{now, kind, storedFormOf(in)})
}

// WriteDecision writes what the Core has decided.
func (r *Recorder) WriteDecision(now time.Time, storeUnavailableFor time.Duration, d Decision) error {
	if r == nil {
		return nil
	}
	return r.encodeDecision(now, toRecordedDecision(storeUnavailableFor, d))
}

func (r *Recorder) encodeDecision(now time.Time, d *recordedDecision) error {
	value, err := json.Marshal(d)
	if err != nil {
		return err
	}
	return r.encoder.Encode(recordingLine{At: now, Decision: value})
}

func toRecordedDecision(storeUnavailableFor time.Duration, d Decision) *recordedDecision {
	r := &recordedDecision{StoreUnavailableFor: storeUnavailableFor, EffectKeysToStop: d.EffectKeysToStop}
	for _, e := range d.EffectsToStart {
		r.EffectsToStart = append(r.EffectsToStart, effect.Envelope{Effect: e})
	}
	return r
}

// sessionUpdateJSON is the JSON form of AgentSessionUpdate. A record.SessionKey can't be the key of a JSON
// object.
type sessionUpdateJSON struct {
	Reset    bool                `json:"reset,omitempty"`
	Revision int64               `json:"revision,omitempty"`
	Put      []sessionJSON       `json:"put,omitempty"`
	Deleted  []record.SessionKey `json:"deleted,omitempty"`
}

type sessionJSON struct {
	Key     record.SessionKey `json:"key"`
	Session record.Session    `json:"session"`
}

// storedFormOf returns what to encode for an input. It keeps only the fields of a session that the core reads, so
// that the attributes of sessions stay out of recordings.
func storedFormOf(input Input) any {
	in, hasSessions := input.(AgentSessionUpdate)
	if !hasSessions {
		return input
	}
	s := sessionUpdateJSON{Reset: in.Reset, Revision: in.Revision, Deleted: in.Deleted}
	for k, v := range in.Put {
		s.Put = append(s.Put, sessionJSON{k, record.Session{Server: v.Server, Incarnation: v.Incarnation, Offline: v.Offline, Since: v.Since, LastSeen: v.LastSeen}})
	}
	return s
}

// unmarshalInput decodes JSON text into an Input of the given Go type.
func unmarshalInput(kind reflect.Type, text []byte) (Input, error) {
	if kind != reflect.TypeFor[AgentSessionUpdate]() {
		in := reflect.New(kind)
		err := json.Unmarshal(text, in.Interface())
		return in.Elem().Interface().(Input), err
	}
	var s sessionUpdateJSON
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, err
	}
	in := AgentSessionUpdate{Reset: s.Reset, Revision: s.Revision, Deleted: s.Deleted, Put: make(map[record.SessionKey]record.Session, len(s.Put))}
	for _, entry := range s.Put {
		in.Put[entry.Key] = entry.Session
	}
	return in, nil
}
