package outcomes

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestSteadyLongPollsChangeNoReport(t *testing.T) {
	var long LongRequests
	now := time.Unix(1000, 0)
	for second := range time.Duration(600) {
		now = now.Add(time.Second)
		age := second % 21 * time.Second
		got := long.Update(now, now, Waits{Open: []time.Duration{age, age}})
		if second >= 20 && got != (wire.LongRequests{Age: 20 * time.Second, Count: 2}) {
			t.Fatalf("after %d s, got %+v", second, got)
		}
	}
	now = now.Add(3 * time.Minute)
	if got := long.Update(now, now, Waits{}); got.Count > 0 {
		t.Errorf("long after the last poll, got %+v", got)
	}
}

func TestTheRequestsOfAHungApplicationAreNoLongPolls(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, workedAt := range []time.Time{now.Add(-time.Minute), {}} {
		if got := new(LongRequests).Update(now, workedAt, Waits{Open: []time.Duration{time.Minute}}); got.Count > 0 {
			t.Errorf("got %+v", got)
		}
	}
}
