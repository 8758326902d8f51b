package outcomes

import (
	"math"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

var start = time.Unix(1000, 0)

func TestTheWindowHasTheLastTenSeconds(t *testing.T) {
	var w Window
	var total Counts
	total.ByAddress[0].Ended = math.MaxUint32 - 50 // it wraps around
	for second := range 30 {
		total.Answered += 5
		total.AnswerWaits[3] += 4
		total.AnswerWaits[13]++ // up to 8 s
		total.ByAddress[0].Ended += 5
		if second >= 25 && second < 28 {
			total.Abandoned, total.AbandonWaitMicros, total.Dropped = total.Abandoned+1, total.AbandonWaitMicros+5e6, total.Dropped+1
			total.ByAddress[1].addTimes(Tally{Ended: 2, Failed: 2}, 1)
		}
		w.Add(start.Add(time.Duration(second)*time.Second), &total, second == 25)
	}
	want := wire.RequestCounts{
		Ended: 55, Abandoned: 3, Dropped: 2, AbandonedAfter: 5 * time.Second, AnsweredAsLate: 10, UsualWait: 8192 * time.Millisecond,
		OthersEnded: 50, LastFailureMillis: start.Add(27 * time.Second).UnixMilli(),
		Times: wire.AnswerTimes{Count: 50, Late: [wire.LateLimits]int32{10, 10, 10, 10, 10, 10, 10, 10}},
	}
	if got := w.Sum(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if w.Add(start.Add(39*time.Second), &total, false); w.Sum() != (wire.RequestCounts{}) {
		t.Errorf("an idle application still has %+v", w.Sum())
	}
}

func TestSlowAnswersOutlastTheWindow(t *testing.T) {
	var w Window
	total := Counts{Answered: 60, AnswerWaits: [WaitBuckets]uint64{15: 60}}
	for second := range 150 {
		total.Abandoned, total.AbandonWaitMicros = total.Abandoned+1, total.AbandonWaitMicros+3e6
		w.Add(start.Add(time.Duration(second)*time.Second), &total, false)
		if got := w.Sum().AnsweredAsLate; (got == 60) != (second < 120) {
			t.Fatalf("after %d s, the window remembers %d slow answers", second, got)
		}
	}
}

func TestBehindAProxyEachConnectionIsAClient(t *testing.T) {
	total := Counts{Answered: 4, Errors: 30}
	total.ByAddress[0], total.ByAddress[1] = Tally{Ended: 30, Failed: 30}, Tally{Ended: 4, Failed: 0} // the proxy, and some monitoring
	total.ByConn[0], total.ByConn[1], total.ByConn[2] = Tally{Ended: 20, Failed: 20}, Tally{Ended: 10, Failed: 10}, Tally{Ended: 4, Failed: 0}
	var w Window
	if w.Add(start, &total, false); w.Sum().OthersEnded != 14 || w.Sum().OthersFailed != 10 {
		t.Errorf("got %+v, want 10 failures of 14 without the worst connection", w.Sum())
	}
}

func TestTheAddressesOfALimitedTenantCountAsOneClient(t *testing.T) {
	for name, c := range map[string]struct {
		tenant, others Tally
		areErrors      bool
		want           int
	}{
		"three addresses get mostly 503":   {tenant: Tally{Ended: 20, Failed: 15}, others: Tally{Ended: 20}},
		"they get 500":                     {tenant: Tally{Ended: 20, Failed: 15}, others: Tally{Ended: 20}, areErrors: true, want: 30},
		"they get no good answer":          {tenant: Tally{Ended: 20, Failed: 20}, others: Tally{Ended: 20}, want: 40},
		"the pod sheds all clients evenly": {tenant: Tally{Ended: 20, Failed: 6}, others: Tally{Ended: 20, Failed: 4}, want: 24},
	} {
		total := Counts{ByAddress: [Groups]Tally{c.tenant, c.tenant, c.tenant, c.others, c.others, c.others}}
		failed := uint64(3 * (c.tenant.Failed + c.others.Failed))
		total.Answered, total.Shed = 120-failed, failed
		if c.areErrors {
			total.Errors, total.Shed = failed, 0
		}
		var w Window
		if w.Add(start, &total, false); w.Sum().OthersFailed != c.want {
			t.Errorf("%s: got %+v, want %d failures of other clients", name, w.Sum(), c.want)
		}
	}
}

func TestIgnoredDropsAreNoFailuresOfOtherClients(t *testing.T) {
	// One client abandons 30 requests. Another abandons 2, and the severer resets 10 of its requests.
	reading := Counts{Abandoned: 32, Dropped: 10, ByAddress: [Groups]Tally{{Ended: 30, Failed: 30}, {Ended: 12, Failed: 12}}}
	total := reading
	var w Window
	if w.Add(start, &total, true); w.Sum().OthersFailed != 2 {
		t.Errorf("got %+v, want 2 failures of other clients", w.Sum())
	}
	total.add(&reading)
	if w.Add(start.Add(wire.RequestWindow), &total, false); w.Sum().OthersFailed != 12 {
		t.Errorf("got %+v, want that later drops count again", w.Sum())
	}
}

func TestReportsFollowOnlyChangesThatMatter(t *testing.T) {
	var r Report
	now := start
	for _, phase := range []struct {
		name             string
		seconds, reports int
		counts           func(second int) wire.RequestCounts
	}{
		{"an idle application", 60, 0, func(int) wire.RequestCounts { return wire.RequestCounts{} }},
		{"the clients arrive", 5, 1, func(int) wire.RequestCounts { return wire.RequestCounts{Ended: 200} }},
		{"the load varies, and a few requests fail", 600, 0, func(i int) wire.RequestCounts { return wire.RequestCounts{Ended: 150 + i%100, Errors: i % 3} }},
		{"a few requests are shed now and then", 60, 3, func(i int) wire.RequestCounts {
			return wire.RequestCounts{Ended: 200, Shed: (i + 1) % 2 * 2 * min(1, max(0, 40-i))}
		}},
		{"the application recovers from that", 60, 1, func(int) wire.RequestCounts { return wire.RequestCounts{Ended: 200} }},
		{"some requests get a 4xx", 600, 0, func(i int) wire.RequestCounts {
			return wire.RequestCounts{Ended: 200, Rejections: wire.Rejections{Count: i % 30, LastMillis: int64(i)}}
		}},
		{"many begin to fail", 30, 15, func(i int) wire.RequestCounts { return wire.RequestCounts{Ended: 200 + i, Abandoned: 100} }},
		{"they go on failing", 300, 10, func(i int) wire.RequestCounts {
			return wire.RequestCounts{Ended: 230, Abandoned: 100, LastFailureMillis: int64(i)}
		}},
		{"the application recovers", 60, 1, func(int) wire.RequestCounts { return wire.RequestCounts{Ended: 200} }},
	} {
		reports := 0
		for second := range phase.seconds {
			now = now.Add(time.Second)
			if last := r.counts; r.Update(now, phase.counts(second)) != last {
				reports++
			}
		}
		if reports != phase.reports {
			t.Errorf("%s: got %d reports, want %d", phase.name, reports, phase.reports)
		}
	}
}

func BenchmarkWindow(b *testing.B) {
	var w Window
	var total Counts
	b.ReportAllocs()
	for now := start; b.Loop(); now = now.Add(time.Second) {
		total.Answered++
		w.Add(now, &total, false)
		w.Sum()
	}
}

func TestTheWindowSaysWhetherMostGRPCClientsFail(t *testing.T) {
	for failing, want := range map[int]bool{2: false, 5: false, 6: true, 8: true} {
		w, total := Window{CountsEmptyCalls: true}, Counts{Errors: uint64(5 * failing), Answered: uint64(80 - 5*failing)}
		for i := range 8 {
			if total.ByConn[i].Ended = 10; i < failing {
				total.ByConn[i].Failed = 5
			}
		}
		w.Add(start, &total, false)
		if got := w.Sum(); got.EmptyCalls() != 5*failing || got.DoMostClientsFail != want {
			t.Errorf("%d of 8 clients fail: got %+v", failing, got)
		}
	}
}

func TestOneClientWithBadRequestsMakesNoPodLookBroken(t *testing.T) {
	for name, c := range map[string]struct {
		other Tally
		want  bool
	}{"it alone gets 404": {Tally{Ended: 20}, false}, "the other client does too": {Tally{Ended: 20, Rejected: 20}, true}} {
		total := Counts{Answered: 660, Rejected: uint64(640 + c.other.Rejected)}
		total.ByAddress[0], total.ByAddress[1] = Tally{Ended: 640, Rejected: 640}, c.other
		for i := range total.ByConn {
			total.ByConn[i] = Tally{Ended: 10, Rejected: 10}
		}
		total.ByConn[0].addTimes(c.other, 1)
		var w Window
		w.Add(time.Unix(1000, 0), &total, false)
		if got := w.Sum(); got.Rejections.HitMostClients != c.want || got.FailsNearlyAll != c.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestAPodThatShedsAFloodStillAddsCapacity(t *testing.T) {
	for answered, want := range map[uint32]bool{5: false, 0: true} {
		total := Counts{Answered: uint64(2 * answered), Shed: 200}
		total.ByAddress[0] = Tally{Ended: 100 + answered, Failed: 100}
		total.ByAddress[1] = total.ByAddress[0]
		var w Window
		if w.Add(start, &total, false); w.Sum().FailsNearlyAll != want {
			t.Errorf("with %d good answers for each client, got %+v", answered, w.Sum())
		}
	}
}

func TestFewAddressesMayHideATenant(t *testing.T) {
	for addresses, want := range map[int]bool{1: true, maxProxyReplicas: true, maxProxyReplicas + 1: false} {
		total := Counts{Shed: 10}
		for address := range addresses {
			total.ByAddress[address] = Tally{Ended: 10, Failed: 3}
		}
		var w Window
		w.Add(start, &total, false)
		if got := w.Sum().MayHideTenants; got != want {
			t.Errorf("with %d addresses, got %t", addresses, got)
		}
	}
}
