package assess

import (
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestOnlyHealthyServersAreFallbackObservers(t *testing.T) {
	server := func(change func(*evidence.ServerInfo)) evidence.ServerInfo {
		s := evidence.ServerInfo{RecordEverSeen: true, HasLiveRecord: true, Record: record.Server{ObserverBootTime: 7}}
		if change != nil {
			change(&s)
		}
		return s
	}
	r := &Result{Servers: map[string]evidence.ServerInfo{
		"im/subject": server(nil),
		"im/well":    server(nil),
		"im/unknown": server(nil),
		"im/gone":    server(func(s *evidence.ServerInfo) { s.HasLiveRecord = false }),
		"im/cannot":  server(func(s *evidence.ServerInfo) { s.Record.ObserverBootTime = 0 }),
		"im/leaving": server(func(s *evidence.ServerInfo) { s.Record.ShuttingDown = true }),
		"im/hung":    server(nil),
	}}
	j := &Judge{inventory: &cluster.Inventory{}}
	j.lastResult = resultWithVerdicts(map[string]verdict.Verdict{"im/well": {State: verdict.Alive}, "im/hung": {State: verdict.Overloaded}})
	spec := &v1alpha1.ServersSpec{Overload: v1alpha1.OverloadSpec{Observers: 5}}
	var got []string
	for _, s := range j.chooseFallbackObservers(r, cluster.Pod{Name: "im/subject"}, spec, nil).Observers {
		name, _ := record.ParseServerObserverName(s.Name)
		got = append(got, name)
	}
	slices.Sort(got)
	if want := []string{"im/unknown", "im/well"}; !slices.Equal(got, want) {
		t.Errorf("got stand-ins %v, want %v", got, want)
	}

	spec.Probe.HTTP = &v1alpha1.HTTPProbe{}
	if got := j.chooseFallbackObservers(r, cluster.Pod{Name: "im/subject"}, spec, nil).Observers; len(got) > 0 {
		t.Errorf("got stand-ins %v for a service with an HTTP probe, want none", got)
	}
}
