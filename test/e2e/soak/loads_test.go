package main

import (
	"strings"
	"testing"
	"time"
)

func TestARunCountsForARolloutIfTheyOverlap(t *testing.T) {
	const log = `soak: the run from 100 to 190 has passed
Socket errors: connect 0, read 3
soak: the run from 191 to 281 has failed
soak: the run from 282 to 283 has failed
soak: the run from 284 to 374 has passed
Connection reset by peer
soak: the run from 375 to 465 has failed
soak: the run from 466 to 556 has passed
`
	got := countLoads(log, []period{{time.UnixMicro(250), time.UnixMicro(300)}})
	if got.betweenRollouts != (tally{passed: 2, failed: 1}) || got.inRollouts != (tally{passed: 1, failed: 2}) {
		t.Errorf("got %+v", got)
	}
	if len(got.errors) != 1 || !strings.HasSuffix(got.errors[0], "\nConnection reset by peer\n") || strings.Contains(got.errors[0], "Socket") {
		t.Errorf("got the errors %q, want those of the run that has failed between rollouts", got.errors)
	}
}

func TestASideIsWorseThanItsTwinOnlyBeyondChance(t *testing.T) {
	for _, tt := range []struct {
		name          string
		watched, twin tally
		want          bool
	}{
		{"no run fails", tally{passed: 8}, tally{passed: 8}, false},
		{"all runs fail", tally{failed: 8}, tally{failed: 8}, false},
		{"two more runs fail", tally{passed: 5, failed: 3}, tally{passed: 7, failed: 1}, false},
		{"only the twin's runs fail", tally{passed: 8}, tally{failed: 8}, false},
		{"most runs fail, and none in the twin", tally{passed: 2, failed: 6}, tally{passed: 8}, true},
	} {
		if got := tt.watched.isWorseThan(tt.twin); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}
