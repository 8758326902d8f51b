package pause

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestNewestPauseWinsAfterEtcdRestore(t *testing.T) {
	changed := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	noted := &record.FailoverPause{Reason: "noted", Since: changed}
	weeksAgo := &record.FailoverPause{Reason: "weeks ago", Since: changed.Add(-500 * time.Hour)}
	since := &record.FailoverPause{Reason: "since", Since: changed.Add(time.Minute)}
	for _, c := range []struct {
		name              string
		etcd, noted, want *record.FailoverPause
	}{
		{"etcd is empty, and Rollcall was paused", nil, noted, noted},
		{"etcd is empty, and Rollcall was not paused", nil, nil, nil},
		{"a backup of etcd has an old pause", weeksAgo, nil, nil},
		{"a backup of etcd has an older pause than Kubernetes", weeksAgo, noted, noted},
		{"the pause in etcd is newer", since, nil, since},
		{"the pause in etcd is from the same second", noted, nil, noted},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := pauseAfterDataLoss(c.etcd, Checkpoint{Changed: changed, Pause: c.noted}); got != c.want {
				t.Errorf("got pause %+v, want %+v", got, c.want)
			}
		})
	}
}
