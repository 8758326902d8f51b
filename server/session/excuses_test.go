package session

import (
	"testing"
	"time"
)

func TestExcusesPostponeExpiryWithinALimit(t *testing.T) {
	const lease = 10 * time.Second
	stalled := func(e *Excuses, now Tick) { e.GapUntil = now }
	late := func(e *Excuses, now Tick) { e.LateUntil = now }
	othersLate := func(e *Excuses, now Tick) { e.OthersLateUntil = now }
	for _, c := range []struct {
		name            string
		excuse          func(*Excuses, Tick)
		lasts           time.Duration
		isAgent, hungUp bool
		want            time.Duration
	}{
		{name: "the lease starts again when the server is no longer late", excuse: late, lasts: 30 * time.Second, want: 30*time.Second + lease},
		{name: "a server that stays late ends the session at the limit", excuse: late, lasts: time.Hour, want: MaxPostponement + lease},
		{name: "stalls have no limit", excuse: stalled, lasts: time.Hour, want: time.Hour + lease},
		{name: "a client that hung up may be at another late server", excuse: othersLate, lasts: 30 * time.Second, hungUp: true, want: 30*time.Second + lease},
		{name: "another server that stays late has the same limit", excuse: othersLate, lasts: time.Hour, hungUp: true, want: MaxPostponement + lease},
		{name: "another late server doesn't excuse a connected client", excuse: othersLate, lasts: time.Hour, want: lease},
		{name: "a late server doesn't excuse an agent", excuse: late, lasts: time.Hour, isAgent: true, want: lease},
		{name: "a stall excuses an agent", excuse: stalled, lasts: 5 * time.Second, isAgent: true, want: 5*time.Second + lease},
	} {
		t.Run(c.name, func(t *testing.T) {
			const start Tick = 1000
			table, link := NewTable[fakeLink](), &fakeLink{}
			a, err := table.Attach(Arrival[fakeLink]{
				Class: table.Class("im", "phone", false), Client: "c", Link: link, Now: start, Lease: Lease{Late: lease / 2, Offline: lease}, Excusable: !c.isAgent,
			})
			if err != nil {
				t.Fatal(err)
			}
			if c.hungUp {
				table.Release(a.Session, link)
			}
			var excuses Excuses
			now := start
			for ; len(table.ExpireSilent(now, excuses, nil)) == 0; now++ {
				if now < start+Ticks(c.lasts) {
					c.excuse(&excuses, now+1)
				}
			}
			if got := time.Duration(now-start) * TickLength; got != c.want+TickLength {
				t.Errorf("the session ended after %v, want a tick after %v", got, c.want)
			}
		})
	}
}

func TestStallsAddOneLeaseToASleep(t *testing.T) {
	const start, lease = Tick(1000), 18 * time.Hour
	for lastStall, want := range map[time.Duration]time.Duration{
		12 * time.Hour: 12*time.Hour + lease,
		30 * time.Hour: 2*lease + MaxPostponement,
		50 * time.Hour: 50*time.Hour + MaxPostponement,
	} {
		table := NewTable[fakeLink]()
		if _, err := table.Attach(Arrival[fakeLink]{
			Class: table.Class("im", "sensors", false), Client: "c", Now: start, Lease: Lease{Late: lease, Offline: lease}, Excusable: true, MaySleep: true,
		}); err != nil {
			t.Fatal(err)
		}
		end, gap := start+Ticks(want), start+Ticks(lastStall)
		if len(table.ExpireSilent(end, Excuses{GapUntil: gap}, nil)) != 0 || len(table.ExpireSilent(end+1, Excuses{GapUntil: gap}, nil)) != 1 {
			t.Errorf("with a stall until %v, the session doesn't end a tick after %v", lastStall, want)
		}
	}
}
