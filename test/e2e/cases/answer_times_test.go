package main

import (
	"slices"
	"testing"
	"time"
)

func TestAnswerTimesBeginAfterTheTimeForRelief(t *testing.T) {
	all, err := parseEvents("29000 0 asks\n31000 0 gets a\n32000 0 asks\n32020 0 gets a\n33000 1 asks\n34000 1 fails reset\n37000 0 asks\n41000 0 gets a\n")
	got := scoring{faultAt: time.UnixMilli(10_000), until: time.UnixMilli(40_000)}.answerTimesOf(all)
	if want := (answerTimes{20 * time.Millisecond, 3 * time.Second}); err != nil || !slices.Equal(got, want) {
		t.Errorf("Got %v and the error %v, want %v", got, err, want)
	}
}

func TestAPercentileIsTheTimeOfARequest(t *testing.T) {
	times := answerTimes{10, 9, 8, 7, 6, 5, 4, 3, 2, 1}
	for percent, want := range map[int]time.Duration{50: 5, 90: 9, 99: 10} {
		if got := times.percentile(percent); got != want {
			t.Errorf("p%d is %v, want %v", percent, got, want)
		}
	}
}

func TestOnlyScoredChangesOfTheServerAreMoves(t *testing.T) {
	all, err := parseEvents("1 0 gets a\n2 0 gets b\n11 0 gets c\n12 1 gets a\n13 0 gets c\n14 0 gets b\n15 1 gets b\n21 0 gets a\n")
	got := scoring{from: time.UnixMilli(10), until: time.UnixMilli(20)}.mostMovesOf(all)
	if err != nil || got != 2 {
		t.Errorf("Got %d moves and the error %v, want 2", got, err)
	}
}

func TestReliefNeedsFarFewerLateAnswersThanInTheTwin(t *testing.T) {
	late := func(percent int) answerTimes {
		return append(make(answerTimes, 100-percent), slices.Repeat(answerTimes{time.Minute}, percent)...)
	}
	for _, tt := range []struct {
		name          string
		watched, twin answerTimes
		holds         bool
	}{
		{"a fifth", late(4), late(20), true},
		{"a quarter", late(5), late(20), false},
		{"the twin is quick too", late(0), late(4), false},
		{"all clients are stuck", nil, late(20), false},
	} {
		o := &outcome{watched: sideOutcome{answerTimes: tt.watched}, twin: sideOutcome{answerTimes: tt.twin}}
		if err := relieved(time.Second).check(o); (err == nil) != tt.holds {
			t.Errorf("%s: got the error %v", tt.name, err)
		}
	}
}
