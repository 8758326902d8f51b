package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/controllers/recording"
)

func TestRecordSuggestsReplicaWithLongerRecording(t *testing.T) {
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	restarted := RecordingSource{
		recording.State{Controller: "one", Leading: true, From: noon.Add(-10 * time.Minute), Until: noon}, recording.State{Controller: "two", From: noon.Add(-time.Hour)},
	}
	const hint = "--replica two\n"
	for _, c := range []struct {
		DownloadOptions
		from  string
		hints bool
	}{
		{DownloadOptions{}, "11:50:00", true},
		{DownloadOptions{Lookback: 30 * time.Minute}, "11:50:00", true},
		{DownloadOptions{Lookback: 5 * time.Minute}, "11:55:00", false},
		{DownloadOptions{ControllerPodName: "one"}, "11:50:00", false},
	} {
		text := restarted.DownloadSummary(c.DownloadOptions)
		if !strings.Contains(text, "one recorded this from 2030-01-01 "+c.from+" to 2030-01-01 12:00:00 UTC.\n") || strings.HasSuffix(text, hint) != c.hints {
			t.Errorf("%+v: %s", c.DownloadOptions, text)
		}
	}
}
