package server

import (
	"fmt"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestAdvisedIntervalNeedsSeveralClients(t *testing.T) {
	o := newIntervalAdvisor(nil)
	if o.advisedIntervals() != nil {
		t.Error("got advice without a report")
	}
	for range 10 { // one client alone isn't enough, however often it reports
		o.addIdleOutcomes(networkKey{"im/phone", "cell"}, "c", []wire.IdleSurvivalCounts{{Interval: 60_000, Survived: 156, Lost: 100}})
	}
	if advice := o.advisedIntervals(); advice != nil {
		t.Errorf("got advice %v from the reports of one client, want none", advice)
	}
	for i := range 40 { // the intervalAdvisor may count different clients as one, if their hashes collide
		o.addIdleOutcomes(networkKey{"im/phone", "cell"}, fmt.Sprint("c", i), []wire.IdleSurvivalCounts{{Interval: 300_000, Survived: 30}, {Interval: 600_000, Survived: 20, Lost: 5}})
	}
	advice := o.advisedIntervals()
	if len(advice) != 1 || advice["im/phone"]["cell"] != 300_000 {
		t.Errorf("got advice %v, want 300000 ms for cell", advice)
	}
	o.addIdleOutcomes(networkKey{"im/phone", "cell"}, "c", []wire.IdleSurvivalCounts{{Interval: 300_000, Survived: 1}})
	if now := o.advisedIntervals(); len(now) != 1 || now["im/phone"]["cell"] != 300_000 {
		t.Errorf("after another report: got advice %v, want 300000 ms for cell", now)
	}
	for i := range 2 * maxTrackedNetworks {
		o.addIdleOutcomes(networkKey{"im/p" + string(rune('a'+i%26)) + string(rune('a'+i/26)), "wifi"}, "c", []wire.IdleSurvivalCounts{{Interval: 60_000, Survived: 256}})
	}
	if len(o.statsByNetwork) != maxTrackedNetworks {
		t.Errorf("%d networks are kept, want %d", len(o.statsByNetwork), maxTrackedNetworks)
	}
}
