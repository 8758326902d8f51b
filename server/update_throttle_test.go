package server

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

func testSessionKey(name string) record.SessionKey {
	return record.SessionKey{Namespace: "im", Presence: "phone", Client: name}
}

func attributeUpdate(what string) sessionUpdate {
	return sessionUpdate{principal: "alice", attributes: map[string]string{"says": what}}
}

func TestAttributeWritesAreRateLimited(t *testing.T) {
	every := session.Ticks(minSessionUpdateInterval)
	var d sessionUpdateThrottle
	if !d.allowOrDefer(testSessionKey("a"), attributeUpdate("1"), 100) {
		t.Fatal("the first change isn't written at once")
	}
	for i, what := range []string{"2", "3"} {
		if d.allowOrDefer(testSessionKey("a"), attributeUpdate(what), 100+session.Tick(i)) {
			t.Fatalf("change %s is written too soon", what)
		}
	}
	if !d.allowOrDefer(testSessionKey("b"), attributeUpdate("b"), 150) {
		t.Fatal("another client's change must wait for the first client")
	}
	if early := d.takeDue(100 + every - 1); len(early) > 0 {
		t.Fatalf("early: %+v", early)
	}
	got := d.takeDue(100 + every)
	if len(got) != 1 || got[0].key != testSessionKey("a") || got[0].principal != "alice" || got[0].attributes["says"] != "3" {
		t.Fatalf("10 s later: got %+v, want the last change of a", got)
	}
	if d.allowOrDefer(testSessionKey("a"), attributeUpdate("4"), 101+every) {
		t.Error("the next change is written less than 10 s after the last one")
	}
	if got := d.takeDue(150 + every); len(got) != 0 {
		t.Errorf("after 10 more seconds: got %+v", got)
	}
	if got := d.takeDue(100 + 2*every); len(got) != 1 || got[0].attributes["says"] != "4" {
		t.Errorf("after 10 more seconds: got %+v", got)
	}
	d.takeDue(100 + 3*every)
	if len(d.updatesByClient) != 0 || len(d.queue) != 0 {
		t.Errorf("%d clients and %d changes are remembered, want none", len(d.updatesByClient), len(d.queue))
	}
	if !d.allowOrDefer(testSessionKey("a"), attributeUpdate("5"), 101+3*every) {
		t.Error("a change after a long time isn't written at once")
	}
}

func TestPendingAttributesAreWrittenAtSessionEnd(t *testing.T) {
	var d sessionUpdateThrottle
	for _, name := range []string{"a", "b", "c"} {
		d.allowOrDefer(testSessionKey(name), attributeUpdate("1"), 1)
	}
	d.allowOrDefer(testSessionKey("a"), attributeUpdate("2"), 2)
	d.allowOrDefer(testSessionKey("b"), attributeUpdate("2"), 2)
	if got := d.takeForClient(testSessionKey("a")); len(got) != 1 || got[0].attributes["says"] != "2" {
		t.Errorf("got %+v, want the last change of a", got)
	}
	if got := d.takeForClient(testSessionKey("a")); len(got) != 0 {
		t.Errorf("a second time: got %+v, want no change", got)
	}
	if got := d.takeAll(); len(got) != 1 || got[0].key != testSessionKey("b") {
		t.Errorf("the rest: got %+v, want the last change of b", got)
	}
}

// A client that changes its interval all the time is written no more often than others.
func TestIntervalWritesAreRateLimited(t *testing.T) {
	every := session.Ticks(minSessionUpdateInterval)
	var d sessionUpdateThrottle
	if !d.allowOrDefer(testSessionKey("a"), sessionUpdate{intervalChanged: true}, 100) {
		t.Fatal("the first change isn't written at once")
	}
	for i := range every {
		if d.allowOrDefer(testSessionKey("a"), sessionUpdate{intervalChanged: true}, 100+i) {
			t.Fatalf("a second renewal is written %d ticks later", i)
		}
	}
	d.allowOrDefer(testSessionKey("a"), attributeUpdate("1"), 100)
	if got := d.takeDue(100 + every); len(got) != 1 || !got[0].intervalChanged || got[0].attributes["says"] != "1" {
		t.Errorf("after 10 more seconds: got %+v", got)
	}
	if got := d.takeDue(100 + 2*every); len(got) != 0 || len(d.updatesByClient) != 0 {
		t.Errorf("20 s later: got %+v and %d remembered clients, want none", got, len(d.updatesByClient))
	}
}
