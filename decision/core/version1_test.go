package core

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// The simulator of commit a91074b0, which defines version 1 of the format, wrote this recording. Never replace it.
func TestRecordingOfVersion1ReplaysWithSameEffects(t *testing.T) {
	recording, err := io.ReadAll(openRecording(t, "testdata/version1.jsonl.gz"))
	if err != nil {
		t.Fatal(err)
	}
	var lines bytes.Buffer
	for line := range bytes.Lines(recording) {
		if bytes.Contains(line, []byte(`"snapshot":`)) || !bytes.Contains(line, []byte(`"subject":`)) {
			lines.Write(line)
		} else if err := json.NewEncoder(&lines).Encode(withFixes(decodeJSON(t, line))); err != nil {
			t.Fatal(err)
		}
	}
	r, err := NewRecordingReader(&lines)
	if err != nil {
		t.Fatal(err)
	}
	c, effects, areClientsMoving := r.Snapshot.NewCore(), 0, false
	for e, err := range r.Entries() {
		if err != nil {
			t.Fatal(err)
		}
		if e.Input != nil {
			c.Apply(e.At, e.Input)
			continue
		}
		d := c.Decide(e.At, e.StoreUnavailableFor)
		if !d.JudgeResult.Controller.WarmedUp { // these statuses depend on those from before the recording
			for _, write := range d.EffectsToStart {
				c.Apply(e.At, EffectDone{effect.Result{Request: effect.Envelope{Effect: write}}})
			}
			continue
		}
		d.EffectsToStart = withoutTroubledPods(c, e, d.EffectsToStart)
		replayed, err := json.Marshal(toRecordedDecision(e.StoreUnavailableFor, d))
		if err != nil {
			t.Fatal(err)
		}
		replayed = bytes.ReplaceAll(replayed, []byte(`,"IsUpdate":true`), nil) // the recording is older than PutDirective.IsUpdate
		effects += len(d.EffectsToStart)
		got, want := withoutPodEvents(decodeJSON(t, replayed)), withFailoverModes(decodeJSON(t, e.DecisionJSON))
		if areClientsMoving {
			got, want = withoutClientCounts(got), withoutClientCounts(want)
		}
		areClientsMoving = areClientsMoving || bytes.Contains(e.DecisionJSON, []byte(`"CreateFailover"`))
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("at %v, the core decides\n%s\nand the recording has\n%s", e.At, replayed, e.DecisionJSON)
		}
	}
	if effects == 0 {
		t.Error("no effect was compared")
	}
}

func decodeJSON(t *testing.T, text []byte) (value any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		t.Fatal(err)
	}
	return value
}

// withFailoverModes adds spec.mode, which version 1 lacks, to each Failover that a decision creates. The recorded Presence
// has the mode Automatic. The Failovers in the inputs stay without a mode.
func withFailoverModes(decision any) any {
	started, _ := decision.(map[string]any)["start"].([]any)
	for _, e := range started {
		if e := e.(map[string]any); e["kind"] == "CreateFailover" {
			e["value"].(map[string]any)["Failover"].(map[string]any)["spec"].(map[string]any)["mode"] = string(v1alpha1.ModeAutomatic)
		}
	}
	return decision
}

// withoutPodEvents removes the Events that a pod leaves or returns from a decision. Version 1 lacks them.
func withoutPodEvents(decision any) any {
	fields := decision.(map[string]any)
	started, _ := fields["start"].([]any)
	fields["start"] = slices.DeleteFunc(started, func(element any) bool {
		value, _ := element.(map[string]any)["value"].(map[string]any)
		return value["Reason"] == v1alpha1.EventOutOfService || value["Reason"] == v1alpha1.EventBackInService
	})
	if len(fields["start"].([]any)) == 0 {
		delete(fields, "start")
	}
	return decision
}

// withoutTroubledPods removes status.troubledPods, which version 1 lacks, from the effects of a decision. If the recorded
// decision doesn't write that status, withoutTroubledPods completes the write and leaves it out.
func withoutTroubledPods(c *Core, recorded RecordingEntry, effects []effect.Effect) (kept []effect.Effect) {
	for _, e := range effects {
		write, isWrite := e.(effect.WritePresenceStatus)
		switch {
		case !isWrite || len(write.Status.TroubledPods) == 0:
			kept = append(kept, e)
		case bytes.Contains(recorded.DecisionJSON, []byte(`"subject":"Servers"`)):
			write.Status.TroubledPods = nil
			kept = append(kept, write)
		default:
			c.Apply(recorded.At, EffectDone{effect.Result{Request: effect.Envelope{Effect: write}}})
		}
	}
	return kept
}

// withoutClientCounts removes the writes of the Presence of clients from a decision. Version 1 miscounts moving clients:
// it writes 174 members while there are 176. TestMovingClientsLeaveTheNumberOfMembersAlone checks these writes.
func withoutClientCounts(decision any) any {
	fields := decision.(map[string]any)
	started, _ := fields["start"].([]any)
	fields["start"] = slices.DeleteFunc(append([]any{}, started...), func(element any) bool {
		e := element.(map[string]any)
		return e["kind"] == "WritePresence" && e["value"].(map[string]any)["UID"] == "clients"
	})
	stopped, _ := fields["stop"].([]any)
	fields["stop"] = slices.DeleteFunc(append([]any{}, stopped...), func(key any) bool { return key == "presenceStatus ns/clients" })
	return fields
}

// withFixes adds what version 1 lacks to each status of a Presence in a JSON value: the fixes in its messages, and
// status.problems.
func withFixes(value any) any {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			withFixes(element)
		}
	case map[string]any:
		for _, field := range value {
			withFixes(field)
		}
		if value["subject"] != nil {
			addFixes(value)
		}
	}
	return value
}

func addFixes(status map[string]any) {
	var problems []v1alpha1.Problem
	for _, element := range status["conditions"].([]any) {
		c := element.(map[string]any)
		p := problem.New(c["reason"].(string), c["message"].(string))
		if p.Reason == v1alpha1.ReasonOneSource { // version 1 has its fix already
			p.Fix = problem.UsualFix(v1alpha1.ReasonFewNodes)
			p.Cause = strings.TrimSuffix(c["message"].(string), " "+p.Fix)
		}
		if p.Fix != "" {
			c["message"] = p.Message()
			problems = append(problems, v1alpha1.Problem{Condition: c["type"].(string), Reason: p.Reason, Cause: p.Cause, Fix: p.Fix})
		}
	}
	slices.SortFunc(problems, func(a, b v1alpha1.Problem) int { return strings.Compare(a.Condition, b.Condition) })
	if len(problems) > 0 {
		status["problems"] = problems
	}
}
