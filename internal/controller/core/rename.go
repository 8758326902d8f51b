package core

import (
	"cmp"
	"encoding/json"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/snapshot"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// RenameClients copies a recording and gives all clients other IDs. A replay then decides the same about the new IDs.
// rename must always return the same new ID for a client. The sessions of agents keep their IDs, which name nodes.
func RenameClients(from io.Reader, to io.Writer, rename func(client string) string) error {
	r, err := NewReader(from)
	if err != nil {
		return err
	}
	x := renamer{rename: rename, quoted: map[string]string{}}
	recorder := NewRecorder(to)
	if err := recorder.begin(r.At, Snapshot{r.Core}, x.codec()); err != nil {
		return err
	}
	for e, err := range r.Entries() {
		switch {
		case err != nil:
		case e.Input != nil:
			err = recorder.Input(e.At, x.input(e.Input))
		default:
			err = x.decision(recorder, e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type renamer struct {
	rename func(string) string
	quoted map[string]string // the new IDs by the old ones, both as Events quote them
}

func (x *renamer) client(id string) string {
	now := x.rename(id)
	x.quoted[quote(id)] = quote(now)
	return now
}

func (x *renamer) duplicate(d record.DuplicateClientID) record.DuplicateClientID {
	d.Client = x.client(d.Client)
	return d
}

// codec writes a snapshot with the new IDs.
func (x *renamer) codec() snapshot.Codec {
	c := memory
	c.WriteTransforms = map[reflect.Type]func(any) any{
		reflect.TypeFor[record.DuplicateClientID](): func(v any) any { return x.duplicate(v.(record.DuplicateClientID)) },
		reflect.TypeFor[duplicate](): func(v any) any {
			d := v.(duplicate)
			return duplicate{presence: d.presence, client: x.client(d.client)}
		},
	}
	return c
}

func (x *renamer) input(in Input) Input {
	switch in := in.(type) {
	case Servers:
		for name, s := range in.Put {
			for i, d := range s.Duplicates {
				s.Duplicates[i] = x.duplicate(d)
			}
			in.Put[name] = s
		}
	case Done:
		if _, sweeps := in.Effect.Effect.(effect.ExpireOrphans); sweeps && in.Failed() {
			in.Error = "marking clients offline failed" // the original error can contain a client ID
			return in
		}
	}
	return in
}

// decision copies a decision. Only Events name clients.
func (x *renamer) decision(to *Recorder, e Entry) error {
	if !strings.Contains(string(e.Decided), duplicateReason) {
		return to.lines.Encode(line{At: e.At, Decision: e.Decided})
	}
	var d decision
	if err := json.Unmarshal(e.Decided, &d); err != nil {
		return err
	}
	for i, n := range d.Start {
		if event, ok := n.Effect.(effect.Event); ok && event.Reason == duplicateReason {
			for old, now := range x.quoted {
				event.Note = strings.Replace(event.Note, "client ID "+old+" and", "client ID "+now+" and", 1)
			}
			d.Start[i].Effect = event
		}
	}
	slices.SortStableFunc(d.Start, func(a, b effect.Envelope) int { return cmp.Compare(a.Key(), b.Key()) }) // as agenda.plan does
	return to.decision(e.At, &d)
}
