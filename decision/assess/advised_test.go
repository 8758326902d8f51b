package assess

import (
	"maps"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestShortestIntervalOfLiveServersIsAdvised(t *testing.T) {
	advisingServer := func(live bool, presence string, networks map[string]int64) evidence.ServerInfo {
		return evidence.ServerInfo{HasLiveRecord: live, Record: record.Server{AdvisedHeartbeatIntervals: map[string]map[string]int64{presence: networks}}}
	}
	for _, c := range []struct {
		name    string
		servers map[string]evidence.ServerInfo
		want    map[string]time.Duration
	}{
		{"no server advises", map[string]evidence.ServerInfo{"a": {HasLiveRecord: true}}, nil},
		{"the shortest interval counts", map[string]evidence.ServerInfo{
			"a": advisingServer(true, "im/phone", map[string]int64{"cell": 300_000, "wifi": 600_000}),
			"b": advisingServer(true, "im/phone", map[string]int64{"cell": 270_000}),
		}, map[string]time.Duration{"cell": 270 * time.Second, "wifi": 10 * time.Minute}},
		{"advice for another Presence doesn't count", map[string]evidence.ServerInfo{"a": advisingServer(true, "im/other", map[string]int64{"cell": 300_000})}, nil},
		{"advice of a server that is gone doesn't count", map[string]evidence.ServerInfo{
			"a": advisingServer(false, "im/phone", map[string]int64{"cell": 60_000}),
			"b": advisingServer(true, "im/phone", map[string]int64{"cell": 300_000}),
		}, map[string]time.Duration{"cell": 5 * time.Minute}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := advisedHeartbeatIntervals(&Result{Servers: c.servers}, "im/phone"); !maps.Equal(got, c.want) {
				t.Errorf("got advice %v, want %v", got, c.want)
			}
		})
	}
}
