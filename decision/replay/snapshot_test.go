package replay

import (
	"bytes"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
)

// recordingAfter is the part of a recording after some time. It begins with a snapshot, as the recordings of controllers do.
func recordingAfter(t *testing.T, recording []byte, after time.Duration) []byte {
	t.Helper()
	r, err := core.NewRecordingReader(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	var to *core.Recorder
	for e, err := range r.Entries() {
		if err == nil && to == nil && e.At.Sub(r.StartedAt) >= after {
			to = core.NewRecorder(&b)
			err = to.WriteHeader(e.At, r.Core.Snapshot())
		}
		switch {
		case err != nil:
		case e.Input != nil:
			err = to.WriteInput(e.At, e.Input)
			r.Core.Apply(e.At, e.Input)
		default:
			err = to.WriteDecision(e.At, e.StoreUnavailableFor, r.Core.Decide(e.At, e.StoreUnavailableFor))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return b.Bytes()
}

func TestARecordingCanBeginAtAnyTime(t *testing.T) {
	whole := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=30s\nend 100s\n")
	for _, after := range []time.Duration{10 * time.Second, 22 * time.Second, 40 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			s := readTimeline(t, recordingAfter(t, whole, after))
			if len(s.Faults) != 1 || s.Faults[0].DetectionLatency().Round(time.Second) != time.Second || s.Faults[0].EndedAt.IsZero() {
				t.Errorf("got the faults %+v", s.Faults)
			}
		})
	}
}
