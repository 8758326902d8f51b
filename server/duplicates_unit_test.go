package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestRepeatedTakeoversCountAsDuplicateClientID(t *testing.T) {
	key := record.SessionKey{Namespace: "im", Presence: "phone", Client: "c"}
	for _, c := range []struct {
		name  string
		every time.Duration
		times int
		want  bool
	}{
		{"two devices that reconnect at once", time.Second, 60, true},
		{"two devices that wait for 30 s", 30 * time.Second, 6, true},
		{"a device that changes its network", time.Second, 1, false},
		{"a device on a train", 10 * time.Second, 4, false},
		{"a device whose network forgets idle connections", 90 * time.Second, 100, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			d, now, began := newDuplicateIDDetector(prometheus.NewRegistry()), time.Unix(1000, 0), 0
			for range c.times {
				now = now.Add(c.every)
				if d.noteTakeover(key, "10.0.0.2:2", "10.0.0.1:1", now) {
					began++
				}
			}
			all := d.currentDuplicates(now)
			if !c.want {
				if len(all) > 0 || began > 0 {
					t.Errorf("told: %v", all)
				}
				return
			}
			if began != 1 || len(all) != 1 || all[0].Presence != "im/phone" || all[0].Client != "c" || !slices.Equal(all[0].Addresses, []string{"10.0.0.1:1", "10.0.0.2:2"}) {
				t.Errorf("reported %d times: %+v, want client c once, with both addresses", began, all)
			}
			if all := d.currentDuplicates(now.Add(maxTimeBetweenTakeovers + time.Second)); len(all) > 0 {
				t.Errorf("after the last takeover: got %v, want none", all)
			}
		})
	}
}

func TestDuplicateClientIDsUseBoundedMemory(t *testing.T) {
	d, now := newDuplicateIDDetector(prometheus.NewRegistry()), time.Unix(1000, 0)
	for i := range 3 * maxTrackedClientIDs {
		for range minTakeoversForDuplicateID {
			d.noteTakeover(record.SessionKey{Namespace: "im", Presence: "phone", Client: fmt.Sprint(i)}, "a", "b", now)
		}
	}
	if n, told := len(d.takeoversByClient), len(d.currentDuplicates(now)); n != maxTrackedClientIDs || told != maxReportedDuplicateIDs {
		t.Errorf("%d clients are remembered and %d are reported, want %d and %d", n, told, maxTrackedClientIDs, maxReportedDuplicateIDs)
	}
}
