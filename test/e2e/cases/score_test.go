package main

import (
	"testing"
	"time"
)

func TestScoreIsWhatClientsSaw(t *testing.T) {
	// The pod bad fails at 10 s. The scoring ends at 40 s.
	sc := scoring{
		from: time.UnixMilli(10_000), faultAt: time.UnixMilli(10_000), until: time.UnixMilli(40_000),
		isVictim: func(server string) bool { return server == "bad" }, stored: map[string]bool{"a": true},
	}
	const before = "9000 0 asks\n9001 0 gets bad\n"
	for _, tt := range []struct {
		name  string
		group clients
		log   string
		want  score
	}{
		{
			"a reset frees a client", keptAlive(1), before + "11000 0 asks\n15000 0 fails reset\n15100 0 asks\n16000 0 gets good\n",
			score{requests: 2, failed: 1, mostFailures: 1, firstError: "reset", victimClients: 1, waited: 5 * time.Second, longestWait: 5 * time.Second, servedAfter: 6 * time.Second},
		},
		{
			"a client waits to the end", keptAlive(1), before + "11000 0 asks\n41000 0 gets bad\n",
			score{victimClients: 1, waited: 29 * time.Second, longestWait: 29 * time.Second, servedAfter: never},
		},
		{
			"the reset of a client that was served is harm, and no recovery", keptAlive(1), before + "35000 0 fails reset\n35100 0 asks\n35101 0 gets good\n",
			score{requests: 1, broken: 1, mostFailures: 1, firstError: "reset", victimClients: 1},
		},
		{
			"a client of another pod is cut off", events(1), "9000 0 gets good\n9001 0 asks\n10500 0 fails reset\n",
			score{broken: 1, collateral: 1, mostFailures: 1, firstError: "reset"},
		},
		{"a long request fails", longRequests(1, time.Minute), "10001 0 asks\n15000 0 fails reset\n", score{requests: 1, failed: 1, mostFailures: 1, firstError: "reset"}},
		{"a record is lost", writers(1), "11000 0 wrote a\n12000 0 wrote b\n39000 0 wrote c\n", score{lost: 1}},
		{"what happened before doesn't count", fresh(1), "1000 0 asks\n5000 0 fails reset\n5100 0 asks\n9000 0 gets bad\n11000 0 as", score{}},
	} {
		all, err := parseEvents(tt.log)
		if got := sc.scoreGroup(tt.group, all); err != nil || got != tt.want {
			t.Errorf("%s (error %v):\n got %+v\nwant %+v", tt.name, err, got, tt.want)
		}
	}
}

func TestAClientsCrashIsNoScore(t *testing.T) {
	if _, err := parseEvents("Traceback (most recent call last):\n"); err == nil {
		t.Error("The line is accepted")
	}
}
