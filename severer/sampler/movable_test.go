package sampler

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// handoverWithoutProofs has the privileges, and knows no connection.
type handoverWithoutProofs struct{ handoverReader }

func (handoverWithoutProofs) Problem(types.UID) error { return nil }

func TestUnmovableConnectionsAreReportedInSteps(t *testing.T) {
	p := &fakePodSockets{clients: []string{"10.0.9.9:0"}} // an observer
	for port := range 150 {
		p.clients = append(p.clients, fmt.Sprint("10.0.0.7:", port))
	}
	w, _ := newTestWatcher(p)
	w.target.handsOver, w.handover = true, handoverWithoutProofs{noHandover}
	var counts []int
	for old, now := 100, time.Unix(1, 0); old >= 0; old, now = old-1, now.Add(maxConnCountInterval) {
		w.hasMissedStart = func(_, client netip.AddrPort) bool { return int(client.Port()) < old }
		w.runDueScans(t.Context(), now)
		counts = append(counts, w.lastReportedObservation.UnmovableConnections)
	}
	if got, want := slices.Compact(counts), []int{100, 75, 56, 42, 31, 23, 17, 12, 9, 6, 4, 3, 2, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("while 100 clients reconnect: got %v, want %v", got, want)
	}
}

func TestAPodHasMostlySessionsUntilTheLastHasLeft(t *testing.T) {
	has := false
	for i, step := range []struct {
		counts movableCounts
		want   bool
	}{
		{movableCounts{http1: 9, none: 1, sessions: 1}, false},
		{movableCounts{http1: 1, none: 4, sessions: 2, fromNode: 2}, true},
		{movableCounts{http1: 9, none: 1, sessions: 1}, true},
		{movableCounts{}, true},
		{movableCounts{http1: 1}, false},
	} {
		if has = step.counts.hasMostlySessions(has); has != step.want {
			t.Errorf("step %d: got %t for %+v", i, has, step.counts)
		}
	}
}
