package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/test/sim/heartbeats"
)

// recordScenario simulates a scenario, and returns the name of a file with its recording.
func recordScenario(t *testing.T, scenario string) string {
	t.Helper()
	sc, err := heartbeats.ParseScenario(strings.NewReader(scenario))
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "incident.jsonl")
	file, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := heartbeats.RecordScenario(sc, 7, file); err != nil {
		t.Fatal(err)
	}
	return name
}

const hungServerScenario = `
world servers=3 nodes=5 zones=3 clients=300
20s stop server-1 for=30s
end 60s
`

func runWithoutCluster(t *testing.T, stdin string, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	t.Setenv("KUBECONFIG", filepath.Join(t.TempDir(), "none"))
	var out, err bytes.Buffer
	p := newPlugin(&out, &err)
	p.stdin = strings.NewReader(stdin)
	return run(t.Context(), args, p), out.String(), err.String()
}

func TestReplayNeedsNoCluster(t *testing.T) {
	name := recordScenario(t, hungServerScenario)
	status, text, stderr := runWithoutCluster(t, "", "replay", name)
	if status != 0 || stderr != "" {
		t.Fatalf("exit %d: %s", status, stderr)
	}
	rest := text
	for _, want := range []string{
		"\n  ns/server-1 ", " 1.4s ", " Overloaded ", " 100 ",
		"node-2 reports hung", "is Overloaded: 2 of 3 observers", "Rollcall creates Failover server-1-", "Rollcall takes the pod out of its Services", "100 of 100 clients moved",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Errorf("%q is missing, or comes too early:\n%s", want, text)
			continue
		}
		rest = after
	}
	recording, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, piped, _ := runWithoutCluster(t, string(recording), "replay", "-"); piped != text {
		t.Errorf("the standard input leads to\n%s", piped)
	}
	_, text, _ = runWithoutCluster(t, "", "replay", name, "-o", "json")
	var s replay.Timeline
	if err := json.Unmarshal([]byte(text), &s); err != nil || len(s.Faults) != 1 {
		t.Errorf("as JSON, it has %d faults: %v", len(s.Faults), err)
	}
}

func TestReplayKeepsTodaysRulesApartFromWhatHappened(t *testing.T) {
	recorded, err := os.ReadFile(recordScenario(t, hungServerScenario))
	if err != nil {
		t.Fatal(err)
	}
	// In these inputs, today's rules see no reason to act. The decisions stay as they are.
	var other strings.Builder
	for line := range strings.Lines(string(recorded)) {
		if !strings.Contains(line, `"decision":`) {
			line = strings.ReplaceAll(line, `"mode":"Automatic"`, `"mode":"Off"`)
		}
		other.WriteString(line)
	}
	const action = "Rollcall creates Failover server-1-"
	_, text, _ := runWithoutCluster(t, other.String(), "replay", "-")
	happened, opinions, _ := strings.Cut(text, "What today's rules say:")
	if !strings.Contains(happened, action) || !strings.Contains(happened, "decide differently") || !strings.Contains(opinions, "only recorded   "+action) {
		t.Errorf("the recorded Failover is missing, or isn't marked:\n%s", text)
	}
	if _, text, _ := runWithoutCluster(t, string(recorded), "replay", "-"); strings.Contains(strings.ToLower(text), "today") {
		t.Errorf("a recording of today's rules differs from them:\n%s", text)
	}
}

func TestReplayErrorNamesUnreadableFile(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ name, content, want string }{
		{"", "", "is a directory"},
		{"missing.jsonl", "", "no such file"},
		{"empty.jsonl", "\n", "the recording is empty"},
		{"screen.png", "\x89PNG\r\n\x1a\n", "isn't a recording"},
		{"presence.yaml", "kind: Presence\n", "isn't a recording"},
	} {
		name := filepath.Join(dir, c.name)
		if c.content != "" {
			if err := os.WriteFile(name, []byte(c.content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		status, out, stderr := runWithoutCluster(t, "", "replay", name)
		if status != exitFailed || out != "" || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, c.want) || !strings.Contains(stderr, name) {
			t.Errorf("%q: exit %d, %q, %q", c.name, status, out, stderr)
		}
	}
}

func TestReplayNowShowsTheRecordingOfTheController(t *testing.T) {
	name := recordScenario(t, strings.Replace(hungServerScenario, "clients=300", "clients=300 mode=Advise", 1))
	mux := http.NewServeMux()
	mux.HandleFunc(recording.StatePath, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(recording.State{Controller: "controller-0", Leading: true})
	})
	mux.HandleFunc(recording.Path, func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, name) })
	controller := httptest.NewServer(mux)
	defer controller.Close()
	_, want, _ := runWithoutCluster(t, "", "replay", name)
	if status, text, stderr := runWithoutCluster(t, "", "replay", "--now", "--controller", controller.URL); status != 0 || text != want {
		t.Errorf("exit %d, %s%s", status, stderr, text)
	}
	if status, _, stderr := runWithoutCluster(t, "", "replay", "--now", name); status != exitUsage || !strings.Contains(stderr, "either a file or --now") {
		t.Errorf("exit %d, %s", status, stderr)
	}
}
