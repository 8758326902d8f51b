package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

func TestARecordingIsShownWithoutACluster(t *testing.T) {
	p := newPlugin(&strings.Builder{}, &strings.Builder{})
	r, err := p.readRecording(recordScenario(t, hungServerScenario))
	if err != nil {
		t.Fatal(err)
	}
	d := &ui.Backend{Now: p.now, RecordingFile: "incident.jsonl", RecordingCache: &ui.RecordingCache{Load: func(context.Context) (*replay.Recording, error) { return r, nil }}}
	ask := func(path string, into any) {
		t.Helper()
		w := httptest.NewRecorder()
		d.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	var s ui.Snapshot
	if ask("/now", &s); s.RecordingFile != "incident.jsonl" {
		t.Errorf("%+v", s)
	}
	var story replay.Timeline
	if ask("/story", &story); len(story.Faults) == 0 {
		t.Error("the story has no faults")
	}
}
