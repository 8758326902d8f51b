package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/ui"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

func TestARecordingIsShownWithoutACluster(t *testing.T) {
	p := newPlugin(&strings.Builder{}, &strings.Builder{})
	r, err := p.readRecording(recordScenario(t, hungServerScenario))
	if err != nil {
		t.Fatal(err)
	}
	d := &ui.Backend{Now: p.now, RecordingFile: "incident.jsonl", RecordingCache: &ui.RecordingCache{Load: func(context.Context) (*replay.Recording, error) { return r, nil }}}
	ask := func(path string, into any) (status int) {
		t.Helper()
		w := httptest.NewRecorder()
		d.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		return w.Code
	}
	var s ui.Snapshot
	if ask("/now", &s); s.RecordingFile != "incident.jsonl" {
		t.Errorf("%+v", s)
	}
	var story replay.Timeline
	if ask("/story", &story); len(story.Faults) == 0 {
		t.Error("the story has no faults")
	}
	var c replay.Comparison
	if ask("/comparison?set="+url.QueryEscape("servers.failover.mode=Off"), &c); c.Conclusion == "" || c.WithNewSettings.MovedClients > 0 || c.AsRecorded.MovedClients == 0 {
		t.Errorf("with the mode Off: %s %+v", c.Conclusion, c.WithNewSettings)
	}
	var refused struct{ Error string }
	if status := ask("/comparison?set=servers.overload.answerTime=x", &refused); status == http.StatusOK || !strings.Contains(refused.Error, "answerTime") {
		t.Errorf("%d %s", status, refused.Error)
	}
}
