package server

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestServerHintsListOnlyAvailableServers(t *testing.T) {
	d := &serverDirectory{localServerName: "im/self"}
	d.updateServers(record.WatchUpdate[string, record.Server]{Reset: true, Put: map[string]record.Server{
		"im/self":    {Incarnation: "self.1", Address: "self:8883"},
		"im/well":    {Incarnation: "well.1", Address: "well:8883", Capacity: 100, Sessions: map[string]int{"im/app": 50}},
		"im/empty":   {Incarnation: "empty.1", Address: "empty:8883", Capacity: 100},
		"im/nowhere": {},
		"im/leaving": {Incarnation: "leaving.1", Address: "leaving:8883", ShuttingDown: true},
		"im/behind":  {Incarnation: "behind.1", Address: "behind:8883", CatchingUpWithEtcd: true},
		"im/drained": {Incarnation: "drained.1", Address: "drained:8883"},
	}})
	d.updateDirectives(record.WatchUpdate[string, record.Directive]{Put: map[string]record.Directive{"im/drained": {Drain: true, Incarnation: "drained.1"}}})
	got := d.mqttServerHints()
	if len(got) != 2 || got[0].Address != "empty:8883" || got[1].Address != "well:8883" {
		t.Errorf("got servers %v, want empty:8883 and then well:8883", got)
	}
}
