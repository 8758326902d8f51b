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
	late := func(s float64) Turn { return Turn{At: at(s), Pod: "b", Took: 2 * time.Second} }
	answered := func(s float64) Turn { return Turn{At: at(s), Pod: "b", Took: time.Millisecond} }
	failed := func(s float64) Turn { return Turn{At: at(s), Error: "reset"} }
	now := at(20)
	for _, c := range []struct {
		name   string
		client Client
		want   float64
		waits  bool
	}{
		{"no failure at all", Client{}, 0, false},
		{"a failure before the fault", Client{Turns: []Turn{failed(-3), answered(-2)}}, 0, false},
		{"another pod answers, without a failure", Client{Turns: []Turn{answered(3)}}, 0, false},
		{"a late answer", Client{Turns: []Turn{late(3)}}, 3, false},
		{"a failure, then an answer", Client{Turns: []Turn{failed(5), answered(5.5)}}, 5.5, false},
		{"several failures", Client{Turns: []Turn{failed(5), answered(5.5), failed(11), failed(12), answered(13)}}, 13, false},
		{"a failure and no answer", Client{Turns: []Turn{late(3), failed(5)}}, 0, true},
		{"waiting for a long time", Client{Asking: at(18)}, 0, true},
		{"asking just now", Client{Asking: at(19.9)}, 0, false},
	} {
		got, ok := c.client.Answered(fault, now)
		if ok == c.waits || ok && !got.Equal(at(c.want)) {
			t.Errorf("%s: answered %s after the fault (%t), want %v s (%t)", c.name, got.Sub(fault), ok, c.want, !c.waits)
		}
	}
}

func TestLongestIsTheTimeFromTheFirstFailureToTheNextAnswer(t *testing.T) {
	from := time.Unix(1000, 0)
	at := func(s int) time.Time { return from.Add(time.Duration(s) * time.Second) }
	failed, answered := func(s int) Turn { return Turn{At: at(s), Error: "reset"} }, func(s int) Turn { return Turn{At: at(s), Pod: "b"} }
	for _, c := range []struct {
		name  string
		turns []Turn
		want  time.Duration
	}{
		{"no failure", []Turn{answered(1)}, 0},
		{"one before", []Turn{failed(-5), answered(3)}, 0},
		{"two", []Turn{failed(1), answered(2), failed(4), failed(5), answered(7)}, 3 * time.Second},
		{"one that isn't over", []Turn{failed(1), answered(3), failed(4)}, 6 * time.Second},
	} {
		if got := (&Client{Turns: c.turns}).Longest(from, at(10)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestAnsweredWithinReturnsSlowestTimeInShare(t *testing.T) {
	fault := time.Unix(1000, 0)
	var clients []Client
	for i := range 10 {
		clients = append(clients, Client{Turns: []Turn{{At: fault.Add(time.Duration(10-i) * time.Second), Took: 2 * time.Second}}})
	}
	clients[0].Turns = append(clients[0].Turns, Turn{At: fault.Add(11 * time.Second), Error: "reset"})
	now := fault.Add(time.Minute)
	for _, c := range []struct {
		share float64
		want  time.Duration
		ok    bool
	}{{0.1, time.Second, true}, {0.9, 9 * time.Second, true}, {0.91, 0, false}, {1, 0, false}} {
		if got, ok := AnsweredWithin(clients, c.share, fault, now); got != c.want || ok != c.ok {
			t.Errorf("a share of %v: %s, %t; want %s, %t", c.share, got, ok, c.want, c.ok)
		}
	}
	if _, ok := AnsweredWithin(nil, 0.9, fault, now); ok {
		t.Error("AnsweredWithin returns true without clients")
	}
}

func TestRecordKeepsLimitedNumberOfTurns(t *testing.T) {
	r := newRecord(7)
	now := time.Unix(1000, 0)
	for i := range 3 * maxTurns {
		r.asks(now)
		r.fails(now, fmt.Errorf("failure %d: %w", i, errors.ErrUnsupported))
	}
	c := r.snapshot()
	if len(c.Turns) != maxTurns || c.Turns[maxTurns-1].Error != "failure 191: unsupported operation" {
		t.Errorf("the record has %d turns, the last is %+v", len(c.Turns), c.Turns[len(c.Turns)-1])
	}
	if c.Failures != 3*maxTurns {
		t.Errorf("the record counts %d failures, want %d", c.Failures, 3*maxTurns)
	}
}

func TestRecoveredIsFinalAfterAnAnswerOfAnotherPod(t *testing.T) {
	fault := time.Unix(1000, 0)
	at := func(s int) time.Time { return fault.Add(time.Duration(s) * time.Second) }
	late := func(s int, pod string) Turn { return Turn{At: at(s), Pod: pod, Took: 2 * time.Second} }
	inTime := func(s int, pod string) Turn { return Turn{At: at(s), Pod: pod} }
	failed := func(s int) Turn { return Turn{At: at(s), Error: "reset"} }
	const never = -1
	for _, c := range []struct {
		name   string
		client Client
		want   int
	}{
		{"it notices nothing", Client{Turns: []Turn{failed(-2), inTime(-1, "victim")}}, 0},
		{"it moves without noticing", Client{Turns: []Turn{inTime(3, "other")}}, 0},
		{"its library repeats the request elsewhere", Client{Turns: []Turn{late(4, "other")}}, 4},
		{"it moves, and waits at the end", Client{Turns: []Turn{failed(3), inTime(4, "other")}, Asking: at(14)}, 4},
		{"it moves, and has a late answer later", Client{Turns: []Turn{failed(3), inTime(4, "other"), late(12, "other")}}, 4},
		{"it waits for the victim", Client{Asking: at(1)}, never},
		{"the victim answers late", Client{Turns: []Turn{late(15, "victim")}, Asking: at(15)}, never},
		{"the victim answers in time again", Client{Turns: []Turn{late(5, "victim"), inTime(6, "victim")}}, 6},
	} {
		got, ok := c.client.Recovered("victim", fault, at(16))
		if ok != (c.want != never) || ok && !got.Equal(at(c.want)) {
			t.Errorf("%s: recovered after %s (%t), want %d s", c.name, got.Sub(fault), ok, c.want)
		}
	}
}
