package service

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestAnsweredReturnsWhenTheLastFailureWasOver(t *testing.T) {
	fault := time.Unix(1000, 0)
	at := func(s float64) time.Time { return fault.Add(time.Duration(s * float64(time.Second))) }
	late := func(s float64) ClientEvent { return ClientEvent{At: at(s), Pod: "b", Latency: 2 * time.Second} }
	answered := func(s float64) ClientEvent { return ClientEvent{At: at(s), Pod: "b", Latency: time.Millisecond} }
	failed := func(s float64) ClientEvent { return ClientEvent{At: at(s), Error: "reset"} }
	now := at(20)
	for _, c := range []struct {
		name   string
		client ClientRecord
		want   float64
		waits  bool
	}{
		{"no failure at all", ClientRecord{}, 0, false},
		{"a failure before the fault", ClientRecord{Events: []ClientEvent{failed(-3), answered(-2)}}, 0, false},
		{"another pod answers, without a failure", ClientRecord{Events: []ClientEvent{answered(3)}}, 0, false},
		{"a late answer", ClientRecord{Events: []ClientEvent{late(3)}}, 3, false},
		{"a failure, then an answer", ClientRecord{Events: []ClientEvent{failed(5), answered(5.5)}}, 5.5, false},
		{"several failures", ClientRecord{Events: []ClientEvent{failed(5), answered(5.5), failed(11), failed(12), answered(13)}}, 13, false},
		{"a failure and no answer", ClientRecord{Events: []ClientEvent{late(3), failed(5)}}, 0, true},
		{"waiting for a long time", ClientRecord{WaitingSince: at(18)}, 0, true},
		{"asking just now", ClientRecord{WaitingSince: at(19.9)}, 0, false},
	} {
		got, ok := c.client.AnswersResumedAt(fault, now)
		if ok == c.waits || ok && !got.Equal(at(c.want)) {
			t.Errorf("%s: answered %s after the fault (%t), want %v s (%t)", c.name, got.Sub(fault), ok, c.want, !c.waits)
		}
	}
}

func TestLongestIsTheTimeFromTheFirstFailureToTheNextAnswer(t *testing.T) {
	from := time.Unix(1000, 0)
	at := func(s int) time.Time { return from.Add(time.Duration(s) * time.Second) }
	failed, answered := func(s int) ClientEvent { return ClientEvent{At: at(s), Error: "reset"} }, func(s int) ClientEvent { return ClientEvent{At: at(s), Pod: "b"} }
	for _, c := range []struct {
		name  string
		turns []ClientEvent
		want  time.Duration
	}{
		{"no failure", []ClientEvent{answered(1)}, 0},
		{"one before", []ClientEvent{failed(-5), answered(3)}, 0},
		{"two", []ClientEvent{failed(1), answered(2), failed(4), failed(5), answered(7)}, 3 * time.Second},
		{"one that isn't over", []ClientEvent{failed(1), answered(3), failed(4)}, 6 * time.Second},
	} {
		if got := (&ClientRecord{Events: c.turns}).LongestOutage(from, at(10)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestAnsweredWithinReturnsSlowestTimeInShare(t *testing.T) {
	fault := time.Unix(1000, 0)
	var clients []ClientRecord
	for i := range 10 {
		clients = append(clients, ClientRecord{Events: []ClientEvent{{At: fault.Add(time.Duration(10-i) * time.Second), Latency: 2 * time.Second}}})
	}
	clients[0].Events = append(clients[0].Events, ClientEvent{At: fault.Add(11 * time.Second), Error: "reset"})
	now := fault.Add(time.Minute)
	for _, c := range []struct {
		share float64
		want  time.Duration
		ok    bool
	}{{0.1, time.Second, true}, {0.9, 9 * time.Second, true}, {0.91, 0, false}, {1, 0, false}} {
		if got, ok := TimeUntilAnswersResume(clients, c.share, fault, now); got != c.want || ok != c.ok {
			t.Errorf("a share of %v: %s, %t; want %s, %t", c.share, got, ok, c.want, c.ok)
		}
	}
	if _, ok := TimeUntilAnswersResume(nil, 0.9, fault, now); ok {
		t.Error("TimeUntilAnswersResume returns true without clients")
	}
}

func TestRecordKeepsLimitedNumberOfTurns(t *testing.T) {
	r := newClientRecorder(7)
	now := time.Unix(1000, 0)
	for i := range 3 * maxClientEvents {
		r.recordRequest(now)
		r.recordFailure(now, fmt.Errorf("failure %d: %w", i, errors.ErrUnsupported))
	}
	c := r.snapshot()
	if len(c.Events) != maxClientEvents || c.Events[maxClientEvents-1].Error != "failure 191: unsupported operation" {
		t.Errorf("the record has %d turns, the last is %+v", len(c.Events), c.Events[len(c.Events)-1])
	}
	if c.Failures != 3*maxClientEvents {
		t.Errorf("the record counts %d failures, want %d", c.Failures, 3*maxClientEvents)
	}
}

func TestRecoveredIsFinalAfterAnAnswerOfAnotherPod(t *testing.T) {
	fault := time.Unix(1000, 0)
	at := func(s int) time.Time { return fault.Add(time.Duration(s) * time.Second) }
	late := func(s int, pod string) ClientEvent { return ClientEvent{At: at(s), Pod: pod, Latency: 2 * time.Second} }
	inTime := func(s int, pod string) ClientEvent { return ClientEvent{At: at(s), Pod: pod} }
	failed := func(s int) ClientEvent { return ClientEvent{At: at(s), Error: "reset"} }
	const never = -1
	for _, c := range []struct {
		name   string
		client ClientRecord
		want   int
	}{
		{"it notices nothing", ClientRecord{Events: []ClientEvent{failed(-2), inTime(-1, "victim")}}, 0},
		{"it moves without noticing", ClientRecord{Events: []ClientEvent{inTime(3, "other")}}, 0},
		{"its library repeats the request elsewhere", ClientRecord{Events: []ClientEvent{late(4, "other")}}, 4},
		{"it moves, and waits at the end", ClientRecord{Events: []ClientEvent{failed(3), inTime(4, "other")}, WaitingSince: at(14)}, 4},
		{"it moves, and has a late answer later", ClientRecord{Events: []ClientEvent{failed(3), inTime(4, "other"), late(12, "other")}}, 4},
		{"it waits for the victim", ClientRecord{WaitingSince: at(1)}, never},
		{"the victim answers late", ClientRecord{Events: []ClientEvent{late(15, "victim")}, WaitingSince: at(15)}, never},
		{"the victim answers in time again", ClientRecord{Events: []ClientEvent{late(5, "victim"), inTime(6, "victim")}}, 6},
	} {
		got, ok := c.client.RecoveredAt("victim", fault, at(16))
		if ok != (c.want != never) || ok && !got.Equal(at(c.want)) {
			t.Errorf("%s: recovered after %s (%t), want %d s", c.name, got.Sub(fault), ok, c.want)
		}
	}
}
