package sampler

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestBusyConnectionsAreReportedSoonAfterTheyOpen(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.9.9:1"}} // an observer
	w, _ := newTestWatcher(p)
	now := time.Unix(1, 0)
	simulate := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			p.bytesReceived, p.bytesRead, p.clock, p.answeredAt = p.bytesReceived+1, p.bytesRead+1, &now, now
			p.info.DataSegmentsReceived, p.info.DataSegmentsSent = p.info.DataSegmentsReceived+5, p.info.DataSegmentsSent+5
			now = now.Add(w.runDueScans(t.Context(), now))
		}
	}
	simulate(10 * time.Minute)
	for i := range 12 {
		p.clients = append(p.clients, fmt.Sprint("10.0.0.7:", i+1))
	}
	simulate(maxConnCountInterval + shortConnRecountDelay + quickScanInterval)
	if n := w.lastReportedObservation.BusyConnections; n != 12 {
		t.Errorf("%d busy connections are reported, want 12", n)
	}
	before := p.fullScanCount()
	simulate(2 * maxConnCountAge)
	if n := p.fullScanCount() - before; n > 2 {
		t.Errorf("while nothing changed, all connections were listed %d times, want at most 2", n)
	}
}
