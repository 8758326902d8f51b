package replay

import (
	"bytes"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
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
	decider := r.Snapshot.NewCore()
	for e, err := range r.Entries() {
		if err == nil && to == nil && e.At.Sub(r.StartedAt) >= after {
			to = core.NewRecorder(&b)
			err = to.WriteHeader(e.At, decider.Snapshot())
		}
		switch {
		case err != nil:
		case e.Input != nil:
			err = to.WriteInput(e.At, e.Input)
			decider.Apply(e.At, e.Input)
		default:
			err = to.WriteDecision(e.At, e.StoreUnavailableFor, decider.Decide(e.At, e.StoreUnavailableFor))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return b.Bytes()
}

// finalFailovers returns the last version of each Failover, by name.
func finalFailovers(s *Timeline) map[string]FailoverProgress {
	all := map[string]FailoverProgress{}
	for _, m := range s.Entries {
		for _, fo := range m.Failovers {
			all[fo.Name] = fo
		}
	}
	return all
}

func TestARecordingCanBeginAtAnyTime(t *testing.T) {
	whole := recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300\n20s stop server-1 for=30s\nend 100s\n")
	want := finalFailovers(readTimeline(t, whole))
	for _, after := range []time.Duration{10 * time.Second, 21 * time.Second, 22 * time.Second, 40 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			s := readTimeline(t, recordingAfter(t, whole, after))
			if len(s.Faults) != 1 || s.Faults[0].DetectionLatency().Round(time.Second) != time.Second || s.Faults[0].EndedAt.IsZero() {
				t.Errorf("got the faults %+v", s.Faults)
			}
			if got := finalFailovers(s); !reflect.DeepEqual(got, want) {
				t.Errorf("got the Failovers %+v, want %+v", got, want)
			}
		})
	}
}

// Both recordings are 0.7.0.jsonl.gz from its 21st second on, while its pod is stopped. Release 0.7.0 wrote the first.
// Never replace them.
func TestStoredSnapshotsOfAFailureStayReadable(t *testing.T) {
	read := func(path string) *Timeline {
		recording, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return readTimeline(t, recording)
	}
	whole := read("testdata/0.7.0.jsonl.gz")
	for _, path := range []string{"testdata/0.7.0-during-failure.jsonl.gz", "testdata/format2-during-failure.jsonl.gz"} {
		s := read(path)
		if got, want := finalFailovers(s), finalFailovers(whole); len(got) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got the Failovers %+v, want %+v", path, got, want)
		}
		if want := whole.Faults[0]; len(s.Faults) != 1 || !s.Faults[0].BeganAt.Equal(want.BeganAt) || s.Faults[0].Reason != want.Reason {
			t.Errorf("%s: got the faults %+v, want %+v", path, s.Faults, want)
		}
		if reports := s.Entries[0].Reports; !slices.ContainsFunc(reports, func(r ObserverReport) bool { return r.Result == string(wire.ProbeHung) }) {
			t.Errorf("%s: it begins with the reports %+v, want a hang", path, reports)
		}
	}
}
