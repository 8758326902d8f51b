package assess

import (
	"testing"

	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// When the server last wrote its record, it had 40 clients of this Presence, 10 of them late, and
// 40 clients of another Presence. Since then, other servers have taken over 20 of the 80.
func TestAClientIsCountedOnceWhileItMoves(t *testing.T) {
	for _, c := range []struct {
		name  string
		state verdict.State
		live  bool
		want  ClientCounts
	}{
		{"clients of a healthy server", verdict.Alive, true, ClientCounts{Online: 30, Late: 10}},
		{"clients of a Suspect server", verdict.Suspect, true, ClientCounts{Online: 20, Late: 10}},
		{"clients of an Overloaded server", verdict.Overloaded, true, ClientCounts{Orphaned: 30}},
		{"clients of a server that is gone", verdict.Suspect, false, ClientCounts{Orphaned: 30}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := resultWithVerdicts(map[string]verdict.Verdict{"im/a": {State: c.state}})
			r.Servers = map[string]evidence.ServerInfo{"im/a": {RecordEverSeen: true, HasLiveRecord: c.live, TakeoversSinceRecordWrite: 20, Record: record.Server{
				Sessions: map[string]int{"im/phone": 40, "im/other": 40}, LateSessions: map[string]int{"im/phone": 10},
			}}}
			if got := countClients(r, "im/phone"); got != c.want {
				t.Errorf("got counts %+v, want %+v", got, c.want)
			}
		})
	}
}
