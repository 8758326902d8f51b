package core

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/effect"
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
	renamed := r.Snapshot
	renamed.Inputs = func(yield func(time.Time, Input) bool) {
		for at, in := range r.Snapshot.Inputs {
			if !yield(at, x.renameInput(in)) {
				return
			}
		}
	}
	if err := recorder.WriteHeader(r.StartedAt, renamed); err != nil {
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

func (x *recordingClientIDReplacer) renameInput(in Input) Input {
	switch in := in.(type) {
	case ServerUpdate:
		for name, s := range in.Put {
			s.DuplicateClientIDs = slices.Clone(s.DuplicateClientIDs) // records of format 1 can share the list
			for i, d := range s.DuplicateClientIDs {
				s.DuplicateClientIDs[i].Client = x.renameClient(d.Client)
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
	slices.SortStableFunc(d.EffectsToStart, func(a, b effect.Envelope) int { return compareEffects(a.Effect, b.Effect) })
	return to.encodeDecision(e.At, &d)
}
