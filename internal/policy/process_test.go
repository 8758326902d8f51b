package policy

import (
	"testing"
	"time"
)

func TestAHungProcessKeepsReadRequestsBeyondTheDeadline(t *testing.T) {
	const hang = 40 * time.Second
	began, limits := time.Unix(100, 0), Limits{Deadline: DefaultDeadline, Running: DefaultRunningLimit}
	p, check := Process{FirstSeenAt: began}, ProcessCheck{IsStopped: true}
	check.AddUnread(began)
	p.Follow(began, &check, nil)
	for name, c := range map[string]struct {
		conn Conn
		want Fate
	}{
		"a request runs":                      {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: hang, SinceSend: hang + time.Second}, Begun},
		"a request follows an answer at once": {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: hang, SinceSend: hang + time.Millisecond}, Begun},
		"an answer follows a request at once": {Conn{SegmentsIn: 4, SegmentsOut: 4, SinceReceive: hang, SinceSend: hang}, Close},
		"a request is unread":                 {Conn{SegmentsIn: 4, SegmentsOut: 3, SinceReceive: hang, SinceSend: hang, Unread: 100}, Close},
	} {
		c.conn.Read, c.conn.Written = 400, 900
		if got := p.FateOf(began.Add(hang), c.conn, limits); got != c.want {
			t.Errorf("%s: got the fate %d, want %d", name, got, c.want)
		}
		if got := p.FateOf(began.Add(limits.Running), c.conn, limits); got != Close {
			t.Errorf("%s: got the fate %d after runningRequestsAfter, want Close", name, got)
		}
	}
}
