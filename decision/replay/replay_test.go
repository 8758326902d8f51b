package replay

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/test/sim/heartbeats"
)

// recordScenario records a simulated cluster.
func recordScenario(t testing.TB, scenario string) []byte {
	t.Helper()
	sc, err := heartbeats.ParseScenario(strings.NewReader(scenario))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := heartbeats.RecordScenario(sc, 7, &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

const hungPodScenario = `
world servers=3 nodes=5 zones=3 clients=300
20s stop server-1 for=30s
end 90s
`

func readTimeline(t testing.TB, recording []byte) *Timeline {
	t.Helper()
	r, err := Read(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	return r.Timeline()
}

func TestTimelineShowsHungPodAndItsFailover(t *testing.T) {
	s := readTimeline(t, recordScenario(t, hungPodScenario))
	if len(s.Faults) != 1 || s.TruncationNote != "" {
		t.Fatalf("%d faults, missing: %q", len(s.Faults), s.TruncationNote)
	}
	f := s.Faults[0]
	if took := f.DetectedAt.Sub(s.StartedAt.Add(20 * time.Second)); f.Subject != "ns/server-1" || f.AffectedClients != 100 || took <= 0 || took > 2*time.Second || f.EndedAt.IsZero() || f.FalseAlarmReason != "" {
		t.Errorf("found after %v: %+v", took, f)
	}
	var did []string
	last := FailoverProgress{}
	for _, m := range s.Entries {
		for _, e := range m.Actions {
			if e.Subject == f.Subject && e.Error == "" {
				did = append(did, strings.SplitAfter(e.Description, " ")[0])
			}
		}
		for _, fo := range m.Failovers {
			if fo.Server == f.Subject {
				last = fo
			}
		}
	}
	if got := strings.Join(did, ""); !strings.HasPrefix(got, "creates moves takes ") || !strings.Contains(got, "ends puts ") {
		t.Errorf("the controller %s", got)
	}
	if last.DepartedClients != 100 || last.ArrivedClients != 100 || !last.Finished {
		t.Errorf("the Failover ended as %+v", last)
	}
}

func TestAShortStallIsAFalseAlarm(t *testing.T) {
	s := readTimeline(t, recordScenario(t, "world servers=3 nodes=5 zones=3 clients=300 mode=Advise\n20s stop server-1 for=3s\nend 60s\n"))
	if len(s.Faults) != 1 || s.Faults[0].FalseAlarmReason == "" {
		t.Errorf("got the faults %+v", s.Faults)
	}
}

func TestCompressedAndTruncatedRecordingsArePlayed(t *testing.T) {
	whole := recordScenario(t, hungPodScenario)
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	if _, err := z.Write(whole); err != nil || z.Close() != nil {
		t.Fatal(err)
	}
	if s := readTimeline(t, zipped.Bytes()); len(s.Faults) != 1 || s.TruncationNote != "" {
		t.Errorf("compressed: %d faults, missing: %q", len(s.Faults), s.TruncationNote)
	}
	for name, part := range map[string][]byte{"truncated": whole[:len(whole)/2], "truncated and compressed": zipped.Bytes()[:zipped.Len()/2]} {
		if s := readTimeline(t, part); len(s.Faults) != 1 || s.TruncationNote == "" {
			t.Errorf("%s: %d faults, missing: %q", name, len(s.Faults), s.TruncationNote)
		}
	}
}

// The first recording is from the first version that had recordings. Release 0.3.0 wrote the second on a real
// cluster, while one request blocked a pod of a Service. Never replace them.
func TestReleasedRecordingsStayReadable(t *testing.T) {
	for _, path := range []string{"testdata/first.jsonl.gz", "testdata/0.3.0.jsonl.gz"} {
		recording, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		s := readTimeline(t, recording)
		if len(s.Faults) != 1 || s.Faults[0].MovedClients == 0 || s.TruncationNote != "" {
			t.Errorf("%s: %+v, missing: %q", path, s.Faults, s.TruncationNote)
		}
	}
}

// The simulator of each release wrote a recording of its scene "stopped", in which a signal stops one pod. Never
// replace them.
func TestReleasedRecordingOfStoppedPodStaysReadable(t *testing.T) {
	const clients = 25
	for _, path := range []string{"testdata/0.4.0.jsonl.gz", "testdata/0.5.0.jsonl.gz", "testdata/0.6.0.jsonl.gz", "testdata/0.7.0.jsonl.gz"} {
		recording, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		s := readTimeline(t, recording)
		if len(s.Faults) != 1 || s.Faults[0].MovedClients != clients || s.TruncationNote != "" {
			t.Errorf("%s: %+v, missing: %q", path, s.Faults, s.TruncationNote)
		}
		if lines := strings.Join(history(s), "\n"); strings.Count(lines, "takes the pod out of its Services") != 1 {
			t.Errorf("%s: the pod must leave its Services once:\n%s", path, lines)
		}
	}
}

func TestReadExplainsInvalidFiles(t *testing.T) {
	const other = "this isn't a recording of Rollcall"
	for text, want := range map[string]string{
		"":                              "empty",
		"\x89PNG\r\n\x1a\n\x00":         other,
		"apiVersion: v1\nkind: Pod\n":   other,
		`{"kind": "List", "items": []}`: other,
		`{"at": "yesterday"}`:           other,
		`{"version": 1, "name": "x"}`:   other,
		`{"version": 9, "config": {}}`:  "has format 9, and this program reads formats up to 2",
		`{"at": "2026-`:                 "ends in its first line",
		"\x1f\x8b\x08":                  "gzip",
		`{"version": 1, "config": {}, "snapshot": {"term": "x"}}`:      "is from another version of Rollcall (x isn't a int64). Use ",
		`{"version": 2, "config": {}, "inputs": [{"kind": "Future"}]}`: `is from another version of Rollcall (unknown input "Future"). Use `,
	} {
		if _, err := Read(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: the error is %v, want %q", text, err, want)
		}
	}
}

func TestTimelineShowsDeadNodes(t *testing.T) {
	s := readTimeline(t, recordScenario(t, "world servers=3 nodes=6 zones=3 clients=60\n20s kill node-5 for=20s\nend 60s\n"))
	if len(s.Faults) != 1 || !s.Faults[0].IsNode || s.Faults[0].Subject != "node-5" || s.Faults[0].DetectionLatency() > 5*time.Second || s.Faults[0].EndedAt.IsZero() {
		t.Errorf("%+v", s.Faults)
	}
}

func TestTimelineShowsEachActionOncePerPod(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	decider, builder := core.New(core.Config{}, now), newTimelineBuilder(now)
	move := record.Directive{Failover: "shop/a", Drain: true, ClientsPerSecond: 10}
	faster := move
	faster.ClientsPerSecond = 20
	for _, e := range []effect.Effect{
		effect.SetAcceptingLabel{Pod: "shop/web-0", UID: "first", Value: "false"}, effect.SetAcceptingLabel{Pod: "shop/web-0", UID: "first", Value: "false"},
		effect.SetAcceptingLabel{Pod: "shop/web-0", UID: "next", Value: "false"},
		effect.PutDirective{Pod: "shop/web-0", Directive: move}, effect.PutDirective{Pod: "shop/web-0", Directive: faster},
	} {
		d := decider.Decide(now, 0)
		d.EffectsToStart = []effect.Effect{e}
		builder.addDecision(d)
	}
	if n := len(builder.finish(now, "").Entries); n != 3 {
		t.Errorf("got %d actions, want 3: two pods are taken out of service, and clients are moved", n)
	}
}

func TestFaultsThatAreFoundTogetherAreSorted(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	builder := newTimelineBuilder(now)
	for _, name := range []string{"node-2", "node-1", "node-3"} {
		builder.faults.observeVerdict(faultSubject{name, true}, now, memberVerdict{State: verdict.Dead, Since: now})
	}
	for i, f := range builder.finish(now, "").Faults {
		if want := fmt.Sprint("node-", i+1); f.Subject != want {
			t.Errorf("number %d is %s, want %s", i, f.Subject, want)
		}
	}
}

func TestObjectChangeDoesNotEndEtcdOutage(t *testing.T) {
	b := bytes.NewBuffer(recordHungService(t, time.Minute))
	to, now := core.NewRecorder(b), time.Date(2030, 1, 1, 12, 10, 0, 0, time.UTC)
	for away := 10 * time.Second; away < 30*time.Second; away += time.Second {
		if err := to.WriteDecision(now.Add(away), away, core.Decision{}); err != nil {
			t.Fatal(err)
		}
	}
	// The next decision is a moment late.
	if err := to.WriteInput(now.Add(30010*time.Millisecond), core.ObjectUpdate{Node: &corev1.Node{}, Deleted: true}); err != nil {
		t.Fatal(err)
	}
	if err := to.WriteDecision(now.Add(30020*time.Millisecond), 30020*time.Millisecond, core.Decision{}); err != nil {
		t.Fatal(err)
	}
	stopped := 0
	for _, m := range readTimeline(t, b.Bytes()).Entries {
		for _, p := range m.Presences {
			if p.FailoverStoppedMessage != "" && m.At.After(now) {
				stopped++
			}
		}
	}
	if stopped != 1 {
		t.Errorf("failover is stopped for %d reasons, want 1: etcd is away", stopped)
	}
}
