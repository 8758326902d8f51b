package session

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

type fakeLink struct{ name string }

// attachedLink is a link that hasn't called Release.
type attachedLink struct {
	link    *fakeLink
	session *Session[fakeLink]
}

// tableModel is a simple and slow table of sessions.
type tableModel map[string]*modelSession

type modelSession struct {
	principal     string
	link          *fakeLink
	lastBeat      Tick
	late, offline Tick
}

func (m tableModel) silence(client string, now, notBefore Tick) Tick {
	return now - max(m[client].lastBeat, notBefore)
}

// The table and a simple model see the same arrivals, heartbeats, departures and gaps. After
// every tick they must have the same sessions.
func TestTableMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now, notBefore := Tick(rapid.Uint32Range(1, 5000).Draw(t, "start")), Tick(0)
		table := NewTable[fakeLink]()
		class := table.Class("im", "phone", false)
		m := tableModel{}
		var held []attachedLink
		var ended []View[fakeLink]

		client := rapid.Custom(func(t *rapid.T) string { return fmt.Sprint("c", rapid.IntRange(0, 5).Draw(t, "client")) })
		lease := rapid.Custom(func(t *rapid.T) Lease {
			interval := time.Duration(rapid.IntRange(1, 300).Draw(t, "interval")) * TickLength
			if rapid.IntRange(0, 9).Draw(t, "long") == 0 {
				interval *= 200 // longer than maxExpiryScanDelayTicks
			}
			return Lease{Interval: interval, Late: interval + interval/4, Offline: interval*3/2 + TickLength}
		})
		patrol := func() {
			ended = table.ExpireSilent(now, Excuses{GapUntil: notBefore}, ended)
			for _, v := range ended {
				s := m[v.Client]
				if s == nil {
					t.Fatalf("tick %d: %s ended twice", now, v.Client)
				}
				if silence := m.silence(v.Client, now, notBefore); silence <= s.offline {
					t.Fatalf("tick %d: %s ended after a silence of %d, its lease is %d", now, v.Client, silence, s.offline)
				}
				if v.Link != s.link {
					t.Fatalf("tick %d: %s ended with another link", now, v.Client)
				}
				delete(m, v.Client)
			}
			lates := 0
			for name, s := range m {
				silence := m.silence(name, now, notBefore)
				if silence > s.offline+1 {
					t.Fatalf("tick %d: %s is there after a silence of %d, its lease is %d", now, name, silence, s.offline)
				}
				if silence > s.late+lateSessionRecheckTicks {
					lates++
				}
			}
			if class.Live() != len(m) {
				t.Fatalf("tick %d: %d sessions, want %d", now, class.Live(), len(m))
			}
			if class.Late() < lates || class.Late() > len(m) {
				t.Fatalf("tick %d: %d of %d sessions are late, want at least %d", now, class.Late(), len(m), lates)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"arrive": func(t *rapid.T) {
				name, l := client.Draw(t, "name"), lease.Draw(t, "lease")
				principal := rapid.SampledFrom([]string{"alice", "alice", "alice", "bob"}).Draw(t, "principal")
				link := &fakeLink{name}
				got, err := table.Attach(Arrival[fakeLink]{
					Class: class, Client: name, Principal: principal, Lease: l, Link: link, Now: now, WallClock: int64(now),
				})
				old := m[name]
				if old != nil && old.principal != principal {
					if !errors.Is(err, ErrPrincipal) {
						t.Fatalf("%s took over a session of %s: got error %v, want ErrPrincipal", principal, old.principal, err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				var before *fakeLink
				if old != nil {
					before = old.link
				}
				if got.Before != before {
					t.Fatalf("%s: Before isn't the earlier link", name)
				}
				held = append(held, attachedLink{link, got.Session})
				m[name] = &modelSession{principal, link, now, Ticks(l.Late), Ticks(l.Offline)}
			},
			"beat": func(t *rapid.T) {
				for _, h := range held {
					if x := m[h.link.name]; x != nil && x.link == h.link && rapid.Bool().Draw(t, "beats") {
						h.session.Beat(now)
						x.lastBeat = now
					}
				}
			},
			"renew": func(t *rapid.T) {
				h := pickLink(t, held)
				if x := m[h.link.name]; x != nil && x.link == h.link {
					l := lease.Draw(t, "lease")
					h.session.Beat(now)
					table.Renew(h.session, l)
					x.lastBeat, x.late, x.offline = now, Ticks(l.Late), Ticks(l.Offline)
				}
			},
			"leave": func(t *rapid.T) {
				h := pickLink(t, held)
				_, ok := table.Leave(h.session, h.link)
				if x := m[h.link.name]; ok != (x != nil && x.link == h.link) {
					t.Fatalf("%s left: %v", h.link.name, ok)
				}
				if ok {
					delete(m, h.link.name)
				}
			},
			"drop": func(t *rapid.T) {
				name := client.Draw(t, "name")
				var arrival uint64
				table.Each(func(v View[fakeLink]) bool {
					if v.Client == name {
						arrival = v.Arrival
					}
					return true
				})
				if _, ok := table.Drop(class, name, arrival+1); ok {
					t.Fatalf("%s was dropped with the number of another connection", name)
				}
				if _, ok := table.Drop(class, name, arrival); ok != (m[name] != nil) {
					t.Fatalf("%s dropped: %v", name, ok)
				}
				delete(m, name)
			},
			"hang up": func(t *rapid.T) {
				h := pickLink(t, held)
				table.Release(h.session, h.link)
				held = slices.DeleteFunc(held, func(x attachedLink) bool { return x == h })
				if x := m[h.link.name]; x != nil && x.link == h.link {
					x.link = nil
				}
			},
			"pass": func(t *rapid.T) {
				for range rapid.IntRange(1, 30).Draw(t, "ticks") {
					now++
					patrol()
				}
			},
			"stop": func(t *rapid.T) {
				now += Tick(rapid.IntRange(11, 3000).Draw(t, "ticks"))
				notBefore = now
				patrol()
			},
			"": func(t *rapid.T) {
				live := map[string]bool{}
				table.Each(func(v View[fakeLink]) bool {
					live[v.Client] = true
					if x := m[v.Client]; x == nil || v.Link != x.link || v.LastBeat != x.lastBeat {
						t.Fatalf("%s has the session %+v, want %+v", v.Client, v, x)
					}
					return true
				})
				if len(live) != len(m) || table.Live() != len(m) {
					t.Fatalf("Each shows %d sessions and Live %d, want %d", len(live), table.Live(), len(m))
				}
			},
		})
	})
}

func pickLink(t *rapid.T, held []attachedLink) attachedLink {
	if len(held) == 0 {
		t.Skip("nobody is connected")
	}
	return held[rapid.IntRange(0, len(held)-1).Draw(t, "who")]
}

func TestSessionIsReusedOnlyAfterRelease(t *testing.T) {
	table := NewTable[fakeLink]()
	class := table.Class("im", "phone", false)
	attach := func(name string, l *fakeLink) *Session[fakeLink] {
		got, err := table.Attach(Arrival[fakeLink]{Class: class, Client: name, Link: l, Now: 1, Lease: Lease{Offline: time.Second}})
		if err != nil {
			t.Fatal(err)
		}
		return got.Session
	}
	first, l := &fakeLink{"a"}, &fakeLink{"b"}
	held := attach("a", first)
	if _, ok := table.Leave(held, first); !ok {
		t.Fatal("a could not leave")
	}
	for i := range 3 * sessionsPerChunk * numShards / 2 {
		if s := attach(fmt.Sprint("b", i), l); s == held {
			t.Fatal("a session was reused while a link still holds it")
		}
	}
	table.Release(held, first)
	for i := range sessionsPerChunk * numShards * 4 {
		if attach(fmt.Sprint("c", i), l) == held {
			return
		}
	}
	t.Error("a released session was never reused")
}

func TestAStallDoesntEndSessions(t *testing.T) {
	now := time.Duration(0)
	clock := NewClock(func() time.Duration { return now })
	table := NewTable[fakeLink]()
	class := table.Class("im", "phone", false)
	if _, err := table.Attach(Arrival[fakeLink]{Class: class, Client: "c", Link: &fakeLink{}, Now: 0, Lease: Lease{Late: time.Second, Offline: 2 * time.Second}}); err != nil {
		t.Fatal(err)
	}
	patrol := func() int {
		return len(table.ExpireSilent(clock.Advance().Tick, Excuses{GapUntil: clock.LastGapEnd()}, nil))
	}
	now = 800 * time.Millisecond // the process was busy, but didn't stall
	if patrol(); clock.Gaps() != 0 {
		t.Fatal("a gap of 0.8 s counts as a suspension")
	}
	now += time.Minute
	if s := clock.Stamp(); s.Gaps != 1 || clock.LastGapEnd() != s.Tick {
		t.Fatalf("a gap of a minute doesn't count as a suspension: %+v, woke at %d", s, clock.LastGapEnd())
	}
	woke := now
	for now < woke+2*time.Second {
		if n := patrol(); n != 0 {
			t.Fatalf("ended %v after we woke, its lease is 2 s", now-woke)
		}
		now += TickLength
	}
	for patrol() == 0 {
		if now += TickLength; now > woke+2500*time.Millisecond {
			t.Fatal("the session doesn't end")
		}
	}
	if clock.Gaps() != 1 {
		t.Errorf("got %d gaps, want 1", clock.Gaps())
	}
}
