package core

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/snapshot"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// RecordingVersion is the version of the recording format. The first line of a recording has this version,
// the Config, and a snapshot of the Core.
const RecordingVersion = 1

// recordingLine is one line of a recording: the header, an input, or a decision.
type recordingLine struct {
	At time.Time `json:"at"`
	// Version, Config and Snapshot are only set in the first line of a recording. Snapshot is empty if the
	// recording began with a new Core.
	Version  int             `json:"version,omitempty"`
	Config   *Config         `json:"config,omitempty"`
	Snapshot json.RawMessage `json:"snapshot,omitempty"`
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
func (r *Recorder) WriteHeader(now time.Time, state Snapshot) error {
	if r == nil {
		return nil
	}
	return r.writeHeaderWithCodec(now, state, snapshotCodec)
}

func (r *Recorder) writeHeaderWithCodec(now time.Time, state Snapshot, codec snapshot.Codec) error {
	head, err := json.Marshal(recordingLine{At: now, Version: RecordingVersion, Config: &state.core.cfg})
	if err != nil {
		return err
	}
	if _, err := r.out.Write(append(bytes.TrimSuffix(head, []byte("}")), `,"snapshot":`...)); err != nil {
		return err
	}
	if err := snapshot.Write(codec, r.out, state.core); err != nil {
		return err
	}
	_, err = io.WriteString(r.out, "}\n")
	return err
}

// WriteInput records an input of the Core.
func (r *Recorder) WriteInput(now time.Time, in Input) error {
	if r == nil {
		return nil
	}
	value, err := marshalInput(in)
	if err != nil {
		return err
	}
	kind, err := inputTypesByName.NameOf(reflect.TypeOf(in))
	if err != nil {
		return err
	}
	return r.encoder.Encode(recordingLine{At: now, InputKind: kind, Input: value})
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

// marshalInput encodes an input. It keeps only the fields of a session that the core reads, so that the
// attributes of sessions stay out of recordings.
func marshalInput(input Input) ([]byte, error) {
	in, hasSessions := input.(AgentSessionUpdate)
	if !hasSessions {
		return json.Marshal(input)
	}
	s := sessionUpdateJSON{Reset: in.Reset, Revision: in.Revision, Deleted: in.Deleted}
	for k, v := range in.Put {
		s.Put = append(s.Put, sessionJSON{k, record.Session{Server: v.Server, Incarnation: v.Incarnation, Offline: v.Offline, Since: v.Since, LastSeen: v.LastSeen}})
	}
	return json.Marshal(s)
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
