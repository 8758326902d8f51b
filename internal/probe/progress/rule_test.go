package progress

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const after = 10 * time.Second

// moment is one reading, with the time that it took.
type moment struct {
	Reading
	at, took time.Duration
}

var start = time.Unix(1_000_000, 0)

func run(all []moment) (w Work, err error) {
	r := Rule{StalledAfter: after}
	for _, m := range all {
		w, err = r.Judge(m.Reading, start.Add(m.at), start.Add(m.at+m.took))
	}
	return w, err
}

func at(seconds int, waiting, done float64) moment {
	return moment{Reading{waiting, done, uint64(done)}, time.Duration(seconds) * time.Second, 0}
}

func TestRuleDetectsStalledServer(t *testing.T) {
	slow := at(10, 1, 5)
	slow.took = 4 * time.Second
	for name, c := range map[string]struct {
		all  []moment
		want State
	}{
		"nothing waits":                              {[]moment{at(0, 0, 5), at(20, 0, 5)}, Idle},
		"requests wait, and work gets done":          {[]moment{at(0, 1, 5), at(9, 1, 6), at(18, 1, 7)}, Busy},
		"requests wait, and no work gets done":       {[]moment{at(0, 1, 5), at(10, 1, 5)}, Stalled},
		"not for long enough":                        {[]moment{at(0, 0, 5), at(1, 1, 5), at(9, 1, 5)}, Busy},
		"nothing else is known yet":                  {[]moment{at(0, 1, 5), at(9, 1, 5)}, Unread},
		"requests wait only now":                     {[]moment{at(0, 0, 5), at(20, 1, 5)}, Busy},
		"nothing waited in between":                  {[]moment{at(0, 1, 5), at(5, 0, 5), at(10, 1, 5)}, Busy},
		"work gets done again":                       {[]moment{at(0, 1, 5), at(10, 1, 5), at(13, 1, 6)}, Busy},
		"the process has restarted":                  {[]moment{at(0, 1, 5), at(9, 1, 2), at(18, 1, 2)}, Busy},
		"a restarted process that stalls":            {[]moment{at(0, 1, 5), at(9, 1, 2), at(19, 1, 2)}, Stalled},
		"a slow scrape, whose values may be younger": {[]moment{at(0, 0, 5), slow, at(22, 1, 5)}, Busy},
	} {
		if got, err := run(c.all); got.State != c.want || err != nil {
			t.Errorf("%s: %+v (%v), want %d", name, got, err, c.want)
		}
	}
}

func TestRuleReportsUnusableCounters(t *testing.T) {
	if _, err := run([]moment{at(0, 1, 0), at(10, 1, 0)}); err == nil || !strings.Contains(err.Error(), "always been 0") {
		t.Errorf("a counter that never moves: %v", err)
	}
	var turns []moment
	for i := range 12 {
		turns = append(turns, at(3*i, 1, float64(100+50*(i%2)+i)))
	}
	if _, err := run(turns); err == nil || !strings.Contains(err.Error(), "several processes") {
		t.Errorf("two processes that answer in turn: %v", err)
	}
	if _, err := run([]moment{at(0, 1, 9), at(3, 1, 1), at(20, 1, 9), at(23, 1, 1), at(60, 1, 9), at(63, 1, 1)}); err != nil {
		t.Errorf("a process that crashes now and then: %v", err)
	}
}

// The simple rule: a server is stalled if all readings of the last StalledAfter agree.
func TestRuleAgreesWithSimpleRule(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var all []moment
		var now time.Duration
		done := 1.0
		r := Rule{StalledAfter: after}
		for range rapid.IntRange(1, 40).Draw(t, "readings") {
			now += time.Duration(rapid.IntRange(1, 5000).Draw(t, "pause")) * time.Millisecond
			took := time.Duration(rapid.IntRange(0, 2000).Draw(t, "took")) * time.Millisecond
			done += float64(rapid.SampledFrom([]int{0, 0, 0, 0, 0, 1}).Draw(t, "work"))
			waiting := float64(rapid.SampledFrom([]int{0, 1, 2, 2, 2, 2, 2, 2, 2}).Draw(t, "waiting"))
			m := moment{Reading{waiting, done, uint64(done)}, now, took}
			all = append(all, m)
			got, err := r.Judge(m.Reading, start.Add(now), start.Add(now+took))
			if err != nil {
				t.Fatal(err)
			}
			want := Idle
			if waiting > 0 {
				first := len(all) - 1
				for first > 0 && all[first-1].Waiting > 0 && all[first-1].Done == done {
					first--
				}
				want = Busy
				if first == 0 {
					want = Unread
				}
				if now-max(all[first].at, all[first].at+all[first].took-after/20) >= after-after/20 {
					want = Stalled
				}
			}
			if got.State != want {
				t.Fatalf("%d after %v, want %d", got.State, all, want)
			}
			now += took
		}
	})
}
