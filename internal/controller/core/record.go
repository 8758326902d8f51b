package core

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/snapshot"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Version of the recording format. A recording begins with a line that names it, the Config, and what the Core
// remembered.
const Version = 1

// line is one line of a recording: the beginning, an input, or a decision.
type line struct {
	At time.Time `json:"at"`
	// Version, Config and Snapshot are in the first line only. Without a snapshot, the Core was new.
	Version  int             `json:"version,omitempty"`
	Config   *Config         `json:"config,omitempty"`
	Snapshot json.RawMessage `json:"snapshot,omitempty"`
	// Kind names the type of an input, and Input is its value.
	Kind  string          `json:"kind,omitempty"`
	Input json.RawMessage `json:"input,omitempty"`
	// Decision is a decision.
	Decision json.RawMessage `json:"decision,omitempty"`
}

// decision is a Decision in a recording.
type decision struct {
	StoreAway time.Duration     `json:"storeAway,omitempty"`
	Start     []effect.Envelope `json:"start,omitempty"`
	Stop      []string          `json:"stop,omitempty"`
}

// Recorder writes everything that a Core takes and decides, as JSON lines. A nil Recorder writes nothing.
type Recorder struct {
	to    io.Writer
	lines *json.Encoder
}

// NewRecorder makes a Recorder. Call Begin first, because it writes the first line.
func NewRecorder(to io.Writer) *Recorder { return &Recorder{to, json.NewEncoder(to)} }

// Begin writes the first line. The snapshot can be large, so it isn't made in memory first.
func (r *Recorder) Begin(now time.Time, of Snapshot) error {
	if r == nil {
		return nil
	}
	return r.begin(now, of, memory)
}

func (r *Recorder) begin(now time.Time, of Snapshot, as snapshot.Codec) error {
	head, err := json.Marshal(line{At: now, Version: Version, Config: &of.core.cfg})
	if err != nil {
		return err
	}
	if _, err := r.to.Write(append(bytes.TrimSuffix(head, []byte("}")), `,"snapshot":`...)); err != nil {
		return err
	}
	if err := snapshot.Write(as, r.to, of.core); err != nil {
		return err
	}
	_, err = io.WriteString(r.to, "}\n")
	return err
}

// Input writes an input that the Core takes.
func (r *Recorder) Input(now time.Time, in Input) error {
	if r == nil {
		return nil
	}
	value, err := marshalInput(in)
	if err != nil {
		return err
	}
	kind, err := inputKinds.NameOf(reflect.TypeOf(in))
	if err != nil {
		return err
	}
	return r.lines.Encode(line{At: now, Kind: kind, Input: value})
}

// Decision writes what the Core has decided.
func (r *Recorder) Decision(now time.Time, storeAway time.Duration, d Decision) error {
	if r == nil {
		return nil
	}
	return r.decision(now, decisionLine(storeAway, d))
}

func (r *Recorder) decision(now time.Time, d *decision) error {
	value, err := json.Marshal(d)
	if err != nil {
		return err
	}
	return r.lines.Encode(line{At: now, Decision: value})
}

func decisionLine(storeAway time.Duration, d Decision) *decision {
	r := &decision{StoreAway: storeAway, Stop: d.Stop}
	for _, e := range d.Start {
		r.Start = append(r.Start, effect.Envelope{Effect: e})
	}
	return r
}

// sessions is the JSON form of Beats. A store.SessionKey can't be the key of a JSON object.
type sessions struct {
	Reset    bool                `json:"reset,omitempty"`
	Revision int64               `json:"revision,omitempty"`
	Put      []session           `json:"put,omitempty"`
	Deleted  []record.SessionKey `json:"deleted,omitempty"`
}

type session struct {
	Key     record.SessionKey `json:"key"`
	Session record.Session    `json:"session"`
}

// marshalInput encodes an input. It keeps only the fields of a session that the core reads, so the
// attributes stay private.
func marshalInput(input Input) ([]byte, error) {
	in, hasSessions := input.(Beats)
	if !hasSessions {
		return json.Marshal(input)
	}
	s := sessions{Reset: in.Reset, Revision: in.Revision, Deleted: in.Deleted}
	for k, v := range in.Put {
		s.Put = append(s.Put, session{k, record.Session{Server: v.Server, Incarnation: v.Incarnation, Offline: v.Offline, Since: v.Since, LastSeen: v.LastSeen}})
	}
	return json.Marshal(s)
}

// unmarshalInput decodes an input of a type.
func unmarshalInput(kind reflect.Type, text []byte) (Input, error) {
	if kind != reflect.TypeFor[Beats]() {
		in := reflect.New(kind)
		err := json.Unmarshal(text, in.Interface())
		return in.Elem().Interface().(Input), err
	}
	var s sessions
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, err
	}
	in := Beats{Reset: s.Reset, Revision: s.Revision, Deleted: s.Deleted, Put: make(map[record.SessionKey]record.Session, len(s.Put))}
	for _, one := range s.Put {
		in.Put[one.Key] = one.Session
	}
	return in, nil
}
