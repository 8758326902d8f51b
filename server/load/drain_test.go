package load

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestDrainStartsWithFirstWaveThenKeepsRate(t *testing.T) {
	now := time.Unix(1000, 0)
	p := redirectRateLimiter{tokens: 25, refilledAt: now}
	take := func(n int) { p.tokens -= float64(n) }
	if got := p.allowedRedirects(now, 500); got != 25 {
		t.Fatalf("the first wave has %d clients, want 25", got)
	}
	take(25)
	total := 0
	for range 20 {
		now = now.Add(50 * time.Millisecond)
		n := p.allowedRedirects(now, 500)
		take(n)
		total += n
	}
	if total != 500 {
		t.Errorf("%d clients were due in a second, want 500", total)
	}
	if got := p.allowedRedirects(now.Add(time.Minute), 500); got > 500 {
		t.Errorf("%d clients are due after a minute's stop, want at most 500", got)
	}
}

func TestDrainTargetsAreChosenByWeight(t *testing.T) {
	targets := []record.MoveTarget{{Server: "a", Weight: 5}, {Server: "b", Weight: 1}, {Server: "c", Weight: 1}, {Server: "d"}}
	var c weightedRoundRobin
	var order []string
	for range 7 {
		order = append(order, c.next(targets).Server)
	}
	if got, want := strings.Join(order, ""), "aabacaa"; got != want {
		t.Errorf("order %s, want %s", got, want)
	}
	if got := c.next(nil); got.Server != "" {
		t.Errorf("without targets: got %v, want none", got)
	}
}

func TestDirectiveOfEarlierLeaderIsIgnored(t *testing.T) {
	now := time.Unix(1000, 0)
	d := NewDrain()
	directive := func(failover string, term int64) *record.Directive {
		return &record.Directive{Failover: failover, Drain: true, LeaderTerm: term}
	}
	d.Follow(now, directive("f1", 5))
	d.Follow(now, directive("f0", 4))
	if got := d.Progress(); got == nil || got.Failover != "f1" {
		t.Errorf("follows %+v, want f1", got)
	}
	d.Follow(now, nil)
	d.Follow(now, directive("f0", 4))
	if got := d.Progress(); got != nil {
		t.Errorf("follows %+v of an earlier leader, want none", got)
	}
}

// Every directive has its own number. So a new directive doesn't redirect a client just because an old
// directive has done so.
func TestEachDirectiveGetsNewNumber(t *testing.T) {
	d := NewDrain()
	now := time.Unix(1000, 0)
	d.lastDirectiveNumber = maxDirectiveNumber - 1
	for _, c := range []struct {
		name string
		next *record.Directive
		want uint32
	}{
		{"the first directive", &record.Directive{Failover: "f", LeaderTerm: 1, ClientsToMove: 1}, maxDirectiveNumber},
		{"the same failover, for more clients", &record.Directive{Failover: "f", LeaderTerm: 2, ClientsToMove: 2}, maxDirectiveNumber},
		{"none", nil, 0},
		{"the first failover again", &record.Directive{Failover: "f", LeaderTerm: 2, ClientsToMove: 2}, 1},
		{"another failover", &record.Directive{Failover: "g", LeaderTerm: 2, Drain: true}, 2},
		{"a directive that moves no clients", &record.Directive{LeaderTerm: 2, RefuseNewClients: true}, 0},
		{"a directive of an earlier leader", &record.Directive{Failover: "h", LeaderTerm: 1}, 0},
	} {
		if d.Follow(now, c.next); d.activeDirectiveNumber.Load() != c.want {
			t.Errorf("%s: the current directive has the number %d, want %d", c.name, d.activeDirectiveNumber.Load(), c.want)
		}
	}
}
