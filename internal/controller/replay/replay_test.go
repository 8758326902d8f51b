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

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/sim"
)

// recordScenario records a simulated cluster.
func recordScenario(t testing.TB, scenario string) []byte {
	t.Helper()
	sc, err := sim.ParseScenario(strings.NewReader(scenario))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := sim.Record(sc, 7, &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

const hung = `
world servers=3 nodes=5 zones=3 clients=300
20s stop server-1 for=30s
end 90s
`

func play(t testing.TB, recording []byte) *Story {
	t.Helper()
	r, err := Read(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	return r.Story()
}

func TestStoryShowsHungServerAndItsFailover(t *testing.T) {
	s := play(t, recordScenario(t, hung))
	if len(s.Faults) != 1 || s.Missing != "" {
		t.Fatalf("%d faults, missing: %q", len(s.Faults), s.Missing)
	}
	f := s.Faults[0]
	if took := f.Found.Sub(s.Began.Add(20 * time.Second)); f.About != "ns/server-1" || f.Clients != 100 || took <= 0 || took > 2*time.Second || f.Ended.IsZero() || f.FalseAlarm != "" {
		t.Errorf("found after %v: %+v", took, f)
	}
	var did []string
	last := Failover{}
	for _, m := range s.Moments {
		for _, e := range m.Effects {
			if e.About == f.About && e.Error == "" {
				did = append(did, strings.SplitAfter(e.Does, " ")[0])
			}
		}
		for _, fo := range m.Failovers {
			if fo.Server == f.About {
				last = fo
			}
		}
	}
	if got := strings.Join(did, ""); !strings.HasPrefix(got, "creates moves takes ") || !strings.Contains(got, "ends puts ") {
		t.Errorf("the controller %s", got)
	}
	if last.Left != 100 || last.Arrived != 100 || !last.Finished {
		t.Errorf("the Failover ended as %+v", last)
	}
}

func TestCompressedAndTruncatedRecordingsArePlayed(t *testing.T) {
	whole := recordScenario(t, hung)
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	if _, err := z.Write(whole); err != nil || z.Close() != nil {
		t.Fatal(err)
	}
	if s := play(t, zipped.Bytes()); len(s.Faults) != 1 || s.Missing != "" {
		t.Errorf("compressed: %d faults, missing: %q", len(s.Faults), s.Missing)
	}
	for name, part := range map[string][]byte{"truncated": whole[:len(whole)/2], "truncated and compressed": zipped.Bytes()[:zipped.Len()/2]} {
		if s := play(t, part); len(s.Faults) != 1 || s.Missing == "" {
			t.Errorf("%s: %d faults, missing: %q", name, len(s.Faults), s.Missing)
		}
	}
}

// The recording is from the first version that had recordings. It must stay readable, so never replace it.
func TestTheFirstRecordingsStayReadable(t *testing.T) {
	first, err := os.ReadFile("testdata/first.jsonl.gz")
	if err != nil {
		t.Fatal(err)
	}
	for name, s := range map[string]*Story{"as recorded": play(t, first), "with another answer time": with(t, first, answerTime(time.Second))} {
		if len(s.Faults) != 1 || s.Faults[0].Moved == 0 || s.Missing != "" {
			t.Errorf("%s: %+v, missing: %q", name, s.Faults, s.Missing)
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
		`{"version": 9, "config": {}}`:  "has format 9, and this program reads format 1",
		`{"at": "2026-`:                 "ends in its first line",
		"\x1f\x8b\x08":                  "gzip",
		`{"version": 1, "config": {}, "snapshot": {"new": 1}}`: "is from another version of Rollcall (core.Core has no field new). Use ",
	} {
		if _, err := Read(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: the error is %v, want %q", text, err, want)
		}
	}
}

func TestStoryShowsDeadNodes(t *testing.T) {
	s := play(t, recordScenario(t, "world servers=3 nodes=6 zones=3 clients=60\n20s kill node-5 for=20s\nend 60s\n"))
	if len(s.Faults) != 1 || !s.Faults[0].Node || s.Faults[0].About != "node-5" || s.Faults[0].FoundAfter() > 5*time.Second || s.Faults[0].Ended.IsZero() {
		t.Errorf("%+v", s.Faults)
	}
}

func TestStoryShowsEachActionOncePerPod(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	decider, told := core.New(core.Config{}, now), newTeller(now)
	move := record.Directive{Failover: "shop/a", Drain: true, Rate: 10}
	faster := move
	faster.Rate = 20
	for _, e := range []effect.Effect{
		effect.SetAcceptingLabel{Server: "shop/web-0", UID: "first", Value: "false"}, effect.SetAcceptingLabel{Server: "shop/web-0", UID: "first", Value: "false"},
		effect.SetAcceptingLabel{Server: "shop/web-0", UID: "next", Value: "false"},
		effect.PutDirective{Server: "shop/web-0", Directive: move}, effect.PutDirective{Server: "shop/web-0", Directive: faster},
	} {
		d := decider.Decide(now, 0)
		d.Start = []effect.Effect{e}
		told.decided(d)
	}
	if n := len(told.end(now, "").Moments); n != 3 {
		t.Errorf("got %d actions, want 3: two pods are taken out of service, and clients are moved", n)
	}
}

func TestFaultsThatAreFoundTogetherAreSorted(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	told := newTeller(now)
	for _, name := range []string{"node-2", "node-1", "node-3"} {
		told.faults.judged(subject{name, true}, now, verdict.Verdict{State: verdict.Dead, Since: now})
	}
	for i, f := range told.end(now, "").Faults {
		if want := fmt.Sprint("node-", i+1); f.About != want {
			t.Errorf("number %d is %s, want %s", i, f.About, want)
		}
	}
}

func TestObjectChangeDoesNotEndEtcdOutage(t *testing.T) {
	b := bytes.NewBuffer(ofService(t, time.Minute))
	to, now := core.NewRecorder(b), time.Date(2030, 1, 1, 12, 10, 0, 0, time.UTC)
	for away := 10 * time.Second; away < 30*time.Second; away += time.Second {
		if err := to.Decision(now.Add(away), away, core.Decision{}); err != nil {
			t.Fatal(err)
		}
	}
	// The next decision is a moment late.
	if err := to.Input(now.Add(30010*time.Millisecond), core.Object{Node: &corev1.Node{}, Deleted: true}); err != nil {
		t.Fatal(err)
	}
	if err := to.Decision(now.Add(30020*time.Millisecond), 30020*time.Millisecond, core.Decision{}); err != nil {
		t.Fatal(err)
	}
	stopped := 0
	for _, m := range play(t, b.Bytes()).Moments {
		for _, p := range m.Presences {
			if p.Stopped != "" && m.At.After(now) {
				stopped++
			}
		}
	}
	if stopped != 1 {
		t.Errorf("failover is stopped for %d reasons, want 1: etcd is away", stopped)
	}
}
