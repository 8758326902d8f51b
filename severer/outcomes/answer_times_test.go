package outcomes

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func (c *Counts) addAnswer(address, conn int, wait time.Duration) {
	bucket := 0
	for wait > WaitLimit(bucket) {
		bucket++
	}
	c.Answered++
	c.AnswerWaits[bucket]++
	c.AnswerWaitMicros += uint64(wait.Microseconds())
	one := Tally{Ended: 1, WaitMillis: uint32(wait.Milliseconds())}
	c.ByAddress[address].addTimes(one, 1)
	c.ByConn[conn].addTimes(one, 1)
}

func TestTheTypicalWaitIsNotThatOfOneClient(t *testing.T) {
	const quick, slow = 20 * time.Millisecond, time.Second
	type conn struct {
		address, requests int
		wait              time.Duration
	}
	for _, c := range []struct {
		name  string
		conns []conn
		// want is zero if there is nothing to compare.
		want time.Duration
	}{
		{"all clients wait", []conn{{0, 10, slow}, {1, 10, slow}, {2, 10, slow}}, slow},
		{"all connections of a proxy wait, beside a monitor", []conn{{0, 50, slow}, {0, 50, slow}, {1, 6, quick}}, slow},
		{"one client sends most requests, and they are expensive", []conn{{0, 30, slow}, {0, 30, slow}, {1, 20, quick}}, quick},
		{"the same behind a proxy", []conn{{0, 60, slow}, {0, 20, quick}}, quick},
		{"most connections have long polls", []conn{{0, 1, time.Minute}, {0, 1, time.Minute}, {0, 20, quick}}, 0},
		{"there is only one connection", []conn{{0, 60, slow}}, 0},
	} {
		var total Counts
		for i, conn := range c.conns {
			for range conn.requests {
				total.addAnswer(conn.address, i, conn.wait)
			}
		}
		var w Window
		w.Add(start, &total, false)
		if got := w.Sum().Times; min(got.Typical, got.OthersTypical) != c.want {
			t.Errorf("%s: got %+v, want %v", c.name, got, c.want)
		}
	}
}

// reportingPod gets requests at random times, and answers them after random times.
type reportingPod struct {
	random   *rand.Rand
	now      time.Time
	total    Counts
	window   Window
	report   Report
	reported wire.RequestCounts
}

// run returns the number of reports.
func (s *reportingPod) run(d time.Duration, perSecond float64, meanWait time.Duration) (reports int) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(time.Second) {
		for at := s.random.ExpFloat64(); at < perSecond; at += s.random.ExpFloat64() {
			client := s.random.IntN(10)
			s.total.addAnswer(client, client, time.Duration(s.random.ExpFloat64()*float64(meanWait)))
		}
		s.window.Add(s.now, &s.total, false)
		if next := s.report.Update(s.now, s.window.Sum()); next != s.reported {
			s.reported, reports = next, reports+1
		}
	}
	return reports
}

func TestAnswerTimesAreReportedOnlyWhenTheyChange(t *testing.T) {
	for _, perSecond := range []float64{10, 100} {
		for _, wait := range []time.Duration{5 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond} {
			s := reportingPod{random: rand.New(rand.NewPCG(1, 2)), now: start}
			s.run(time.Minute, perSecond, wait)
			if reports := s.run(time.Hour, perSecond, wait); reports > 0 {
				t.Errorf("%v requests a second of %v: %d reports in a steady hour", perSecond, wait, reports)
			}
			if s.run(8*time.Second, perSecond, 30*wait); s.reported.Times.Typical < 10*wait || s.reported.Times.IsEasing {
				t.Errorf("%v requests a second of %v: reported %+v", perSecond, 30*wait, s.reported.Times)
			}
			if s.run(4*time.Second, perSecond, wait); !s.reported.Times.IsEasing {
				t.Errorf("%v requests a second of %v again: reported %+v", perSecond, wait, s.reported.Times)
			}
		}
	}
}

func BenchmarkWindowSum(b *testing.B) {
	s := reportingPod{random: rand.New(rand.NewPCG(1, 2)), now: start}
	s.run(time.Minute, 100, time.Second)
	b.ReportAllocs()
	for b.Loop() {
		s.report.Update(s.now, s.window.Sum())
	}
}
