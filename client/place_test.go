package client

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// lastPlace returns the network and the region in the last CONNECT.
func (s *fakeServer) lastPlace() (p Place) {
	connects, _, _ := s.receivedPackets()
	for _, u := range connects[len(connects)-1].Properties.User {
		switch u.Key {
		case wire.PropNetwork:
			p.Network = u.Value
		case wire.PropRegion:
			p.Region = u.Value
		}
	}
	return p
}

// reportedOutcomes returns the sum of all reported outcomes.
func (s *fakeServer) reportedOutcomes() (all map[int64][2]int, reports int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all = map[int64][2]int{}
	for _, p := range s.published {
		var b struct{ Outcomes []wire.IdleSurvivalCounts }
		if p.topic != wire.TopicHeartbeat || json.Unmarshal(p.payload, &b) != nil || b.Outcomes == nil {
			continue
		}
		reports++
		for _, o := range b.Outcomes {
			n := all[o.Interval]
			all[o.Interval] = [2]int{n[0] + o.Survived, n[1] + o.Lost}
		}
	}
	return all, reports
}

func TestClientSendsPlaceOnConnect(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Place = Place{NetworkCell, "cn"} }, addrA)
		s.expectEvent(Connected, addrA)
		if got := one.lastPlace(); got != (Place{"cell", "cn"}) {
			t.Errorf("the server got the place %+v", got)
		}
		if err := s.SetPlace(Place{Network: NetworkWiFi}); err != nil {
			t.Error(err)
		}
		s.NetworkChanged("home")
		s.expectEvent(Connected, addrA)
		if got := one.lastPlace(); got != (Place{"wifi", ""}) {
			t.Errorf("the server got the place %+v", got)
		}
		if err := s.SetPlace(Place{Region: "a b"}); err == nil {
			t.Error("a region with a space was accepted")
		}
		s.mustClose()
	})
}

func TestClientWithPlaceUsesServerInterval(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		one.serverKeepAlive = 2
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Place = Place{Network: NetworkCell} }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(20*time.Second + time.Millisecond)
		if n := one.pingCount(); n != 11 {
			t.Errorf("%d beats in 20 s, want one every 2 s", n)
		}
		s.mustClose()
	})
}

func TestSurvivedIntervalsAreReported(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Place, c.Interval = Place{Network: NetworkCell}, time.Minute }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(140 * time.Minute)
		all, reports := one.reportedOutcomes()
		if reports != 2 || all[60_000][0] < 2*idlePeriodsPerReport || all[60_000][1] != 0 {
			t.Errorf("got %d reports, want 2: %v", reports, all)
		}
		s.mustClose()
	})
}

func TestIntervalsAreNotReportedWithoutNetwork(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one := newFakeServer(addrA)
		s := newFakeNetwork(one).startClient(t, func(c *Config) { c.Interval = time.Minute }, addrA)
		s.expectEvent(Connected, addrA)
		s.expectNoEventFor(140 * time.Minute)
		if _, reports := one.reportedOutcomes(); reports != 0 {
			t.Errorf("got %d reports, want none", reports)
		}
		s.mustClose()
	})
}

func TestIntervalThatLostConnectionIsReported(t *testing.T) {
	var stats idlePeriodStats
	stats.recordIdlePeriod(time.Minute, false)
	if stats.isReportDue(epoch) {
		t.Error("a report is due before the network is known")
	}
	stats.isEnabled = true
	stats.recordIdlePeriod(10*time.Second, false)
	if stats.isReportDue(epoch) {
		t.Error("a report is due for an interval that is too short to lose a connection")
	}
	stats.recordIdlePeriod(295*time.Second, false)
	stats.recordIdlePeriod(295*time.Second, true)
	if !stats.isReportDue(epoch) {
		t.Fatal("no report is due after a lost connection")
	}
	if got := stats.takeOutcomes(epoch); len(got) != 1 || got[0] != (wire.IdleSurvivalCounts{Interval: 270_000, Survived: 1, Lost: 1}) {
		t.Errorf("reported %+v", got)
	}
	stats.recordIdlePeriod(time.Minute, false)
	if stats.isReportDue(epoch.Add(minIdleReportInterval - 1)) {
		t.Error("a second report is due before minIdleReportInterval has passed")
	}
	for range 10_000 {
		stats.recordIdlePeriod(time.Minute, true)
	}
	if err := wire.CheckIdleSurvivalCounts(stats.takeOutcomes(epoch)); err != nil {
		t.Error(err)
	}
}
