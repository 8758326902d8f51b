package main

import (
	"errors"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestTheLimitOfARescueStartsAtTheVictimsFailover(t *testing.T) {
	const failoverAfter, limit = 10 * time.Second, 20 * time.Second
	for _, tt := range []struct {
		name, failedPod              string
		servedAfter, twinServedAfter time.Duration
		holds                        bool
	}{
		{"just in time", "victim", 30 * time.Second, never, true},
		{"a second late", "victim", 31 * time.Second, never, false},
		{"the twin recovers by itself", "victim", 15 * time.Second, 25 * time.Second, false},
		{"only another pod has a Failover", "other", 15 * time.Second, never, false},
	} {
		o := &outcome{faultAt: time.Unix(1000, 0), isVictim: func(pod string) bool { return pod == "victim" }}
		fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Server: tt.failedPod}}
		o.failovers = []*observedFailover{{Failover: fo, seenAt: o.faultAt.Add(failoverAfter)}}
		o.watched.groups = []groupScore{{clients: keptAlive(1), servedAfter: tt.servedAfter}}
		o.twin.servedAfter = tt.twinServedAfter
		if err := rescuedAfterFailover(limit).check(o); (err == nil) != tt.holds {
			t.Errorf("%s: got the error %v", tt.name, err)
		}
	}
}

func TestClientsMayWaitHalfAsLongAsThoseOfTheTwin(t *testing.T) {
	for waited, holds := range map[time.Duration]bool{30 * time.Second: true, 31 * time.Second: false} {
		var o outcome
		o.watched.waited, o.twin.waited = waited, time.Minute
		if err := halvesWaiting.check(&o); (err == nil) != holds {
			t.Errorf("%v of a minute: got the error %v", waited, err)
		}
	}
}

func TestChanceExcusesOnlyRefusalsOfAGracefulServer(t *testing.T) {
	for _, tt := range []struct {
		name          string
		watched, twin score
		holds         bool
	}{
		{"a few more refusals", score{failed: 14, refused: 14}, score{failed: 10, refused: 10}, true},
		{"three times the refusals", score{failed: 30, refused: 30}, score{failed: 10, refused: 10}, false},
		{"one interrupted request", score{failed: 1}, score{failed: 10, refused: 10}, false},
		{"a client waits for good", score{longestWait: time.Minute}, score{}, false},
	} {
		sideOf := func(s score) sideOutcome { return sideOutcome{score: s, groups: []groupScore{{score: s}}} }
		o := &outcome{watched: sideOf(tt.watched), twin: sideOf(tt.twin)}
		if err := errors.Join(noWorseThanChance.check(o), interruptsNoMore.check(o)); (err == nil) != tt.holds {
			t.Errorf("%s: got the error %v", tt.name, err)
		}
	}
}
