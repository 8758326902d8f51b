package report

import (
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/replay"
)

func TestTheTimelineShowsAnUndoAfterTheEnd(t *testing.T) {
	var s replay.Timeline
	for _, state := range []string{v1alpha1.ReasonMoved, v1alpha1.ReasonUndone} {
		s.Entries = append(s.Entries, replay.TimelineEntry{Failovers: []replay.FailoverProgress{{Name: "shop/web-1-x", State: state, Finished: true}}})
	}
	if text := FormatTimeline(&s); strings.Count(text, "has ended") != 1 || !strings.HasSuffix(text, "Failover web-1-x was undone\n") {
		t.Error(text)
	}
}
