package core

import (
	"cmp"
	"encoding/json"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/snapshot"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// RenameClients copies a recording and replaces all client IDs. A replay of the copy makes the same
// decisions, with the new IDs. rename must always return the same new ID for a client. The sessions of agents
// keep their IDs, which name nodes.
func RenameClients(from io.Reader, to io.Writer, rename func(client string) string) error {
	r, err := NewRecordingReader(from)
	if err != nil {
		return err
	}
	x := recordingClientIDReplacer{rename: rename, newQuotedIDByOld: map[string]string{}}
	recorder := NewRecorder(to)
	if err := recorder.writeHeaderWithCodec(r.StartedAt, Snapshot{r.Core}, x.codec()); err != nil {
		return err
	}
	for e, err := range r.Entries() {
		switch {
		case err != nil:
		case e.Input != nil:
			err = recorder.WriteInput(e.At, x.renameInput(e.Input))
		default:
			err = x.copyDecision(recorder, e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type recordingClientIDReplacer struct {
	rename           func(string) string
	newQuotedIDByOld map[string]string // maps old client IDs to new ones, both quoted as in Events
}

func (x *recordingClientIDReplacer) renameClient(id string) string {
	renamed := x.rename(id)
	x.newQuotedIDByOld[quoteClientID(id)] = quoteClientID(renamed)
	return renamed
}

func (x *recordingClientIDReplacer) renameDuplicate(d record.DuplicateClientID) record.DuplicateClientID {
	d.Client = x.renameClient(d.Client)
	return d
}

// codec returns a snapshot codec that writes the new client IDs.
func (x *recordingClientIDReplacer) codec() snapshot.Codec {
	c := snapshotCodec
	c.WriteTransforms = map[reflect.Type]func(any) any{
		reflect.TypeFor[record.DuplicateClientID](): func(v any) any { return x.renameDuplicate(v.(record.DuplicateClientID)) },
		reflect.TypeFor[duplicateClientKey](): func(v any) any {
			d := v.(duplicateClientKey)
			return duplicateClientKey{presence: d.presence, client: x.renameClient(d.client)}
		},
	}
	return c
}

func (x *recordingClientIDReplacer) renameInput(in Input) Input {
	switch in := in.(type) {
	case ServerUpdate:
		for name, s := range in.Put {
			for i, d := range s.DuplicateClientIDs {
				s.DuplicateClientIDs[i] = x.renameDuplicate(d)
			}
			in.Put[name] = s
		}
	case EffectDone:
		if _, expiresOrphans := in.Request.Effect.(effect.ExpireOrphans); expiresOrphans && in.Failed() {
			in.Error = "marking clients offline failed" // the original error can contain a client ID
			return in
		}
	}
	return in
}

// copyDecision copies a decision, with new client IDs in its Events. No other effect contains a client ID.
func (x *recordingClientIDReplacer) copyDecision(to *Recorder, e RecordingEntry) error {
	if !strings.Contains(string(e.DecisionJSON), duplicateIDEventReason) {
		return to.encoder.Encode(recordingLine{At: e.At, Decision: e.DecisionJSON})
	}
	var d recordedDecision
	if err := json.Unmarshal(e.DecisionJSON, &d); err != nil {
		return err
	}
	for i, n := range d.EffectsToStart {
		if event, ok := n.Effect.(effect.Event); ok && event.Reason == duplicateIDEventReason {
			for old, renamed := range x.newQuotedIDByOld {
				event.Note = strings.Replace(event.Note, "client ID "+old+" and", "client ID "+renamed+" and", 1)
			}
			d.EffectsToStart[i].Effect = event
		}
	}
	slices.SortStableFunc(d.EffectsToStart, func(a, b effect.Envelope) int { return cmp.Compare(a.Key(), b.Key()) }) // sort the effects by key, to match the order that a replay produces
	return to.encodeDecision(e.At, &d)
}
