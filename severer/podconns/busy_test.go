package podconns

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOnlyLongLivedConnectionsWithRequestsAreBusy(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		name                    string
		connections             int
		receiveEvery, sendEvery time.Duration
		lifetime, quietAfter    time.Duration
		want                    int
	}{
		{"five requests per second", 12, 200 * time.Millisecond, 200 * time.Millisecond, never, never, 12},
		{"a request every 3 s", 12, 3 * time.Second, 3 * time.Second, never, never, 12},
		{"keepalive pings", 12, 5 * time.Second, 5 * time.Second, never, never, 0},
		{"idle connections", 12, never, never, never, never, 0},
		{"uploads", 12, time.Millisecond, never, never, never, 0},
		{"downloads", 12, never, time.Millisecond, never, never, 0},
		{"connections that last a second", 12, time.Millisecond, time.Millisecond, time.Second, never, 0},
		{"connections that have gone quiet", 12, time.Millisecond, time.Millisecond, never, 10 * time.Second, 0},
		{"too many connections to look at each", wire.MaxFewConnections + 1, time.Millisecond, time.Millisecond, never, never, 0},
	} {
		for _, interval := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 30 * time.Second} {
			var b BusyCounter
			got := 0
			for at := time.Duration(0); at <= 90*time.Second; at += interval {
				now, active := time.Unix(1000, 0).Add(at), min(at%c.lifetime, c.quietAfter)
				b.StartScan()
				for i := range c.connections {
					b.AddConnection(now, uint64(at/c.lifetime)*1000+uint64(i), 1+uint32(active/c.receiveEvery), 1+uint32(active/c.sendEvery))
				}
				if got = b.FinishScan(now, false); got > 0 && c.want == 0 && c.quietAfter == never {
					t.Fatalf("%s, a scan every %v: %d are busy after %v", c.name, interval, got, at)
				}
			}
			if got != c.want {
				t.Errorf("%s, a scan every %v: %d are busy, want %d", c.name, interval, got, c.want)
			}
		}
	}
}

func TestSmallChangesOfBusyConnectionsAreReportedLate(t *testing.T) {
	var b BusyCounter
	for _, step := range []struct {
		name                 string
		second, connections  int
		isUrgent             bool
		want                 int
		wantEarly, isSettled bool
	}{
		{"new connections need a second scan", 0, 12, false, 0, true, false},
		{"a scan right afterwards doesn't replace that one", 1, 12, false, 0, true, false},
		{"they are reported at once", 5, 12, false, 12, false, true},
		{"a small change waits", 10, 11, false, 12, false, false},
		{"but not while clients move", 12, 11, true, 11, false, true},
		{"a large change waits only briefly", 17, 8, false, 8, false, true},
		{"a small change is reported after 30 s", 47, 7, false, 7, false, true},
		{"one more is new", 50, 8, false, 7, true, false},
		{"new ones in each scan cause no more early scans", 55, 9, false, 7, false, false},
	} {
		now := time.Unix(1000+int64(step.second), 0)
		b.StartScan()
		for i := range step.connections {
			b.AddConnection(now, uint64(i), uint32(1+5*step.second), uint32(1+5*step.second))
		}
		if got := b.FinishScan(now, step.isUrgent); got != step.want || b.NeedsEarlyScan() != step.wantEarly || b.IsSettled() != step.isSettled {
			t.Errorf("got %d, early scan %v, settled %v; want %+v", got, b.NeedsEarlyScan(), b.IsSettled(), step)
		}
	}
}
