package watch_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/watch"
)

func TestSubscribersThatComeTogetherShareReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeStore()
		h := newHub(t, f)
		sinks := make([]fakeSink, 500)
		for i := range sinks {
			f.putSession(fmt.Sprint("c", i), record.Session{}, true)
			subscribe(t, h, fmt.Sprint("c", i), true, &sinks[i])
			time.Sleep(2 * time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		for i := range sinks {
			sinks[i].expectMessages(t, fmt.Sprintf("c%d online %d current", i, i+1))
		}
		if f.readCalls > 20 {
			t.Errorf("%d subscribers in a second caused %d requests, want at most 20", len(sinks), f.readCalls)
		}
	})
}

func TestFailedReadEndsSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeStore()
		f.unavailable = true
		if err := <-subscribe(t, newHub(t, f), "a", true, &fakeSink{}); !errors.Is(err, errUnavailable) {
			t.Errorf("the subscription ended with %v, want the store's error", err)
		}
	})
}

func TestSubscriberSleepsThroughChangesOfOtherClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		subscribe(t, newHub(t, f, func(c *watch.Config) { c.MaxBufferedChanges = 8 }), "a", false, s)
		before := s.flushes
		for range 100 { // more changes than the change log keeps
			f.putSession("b", record.Session{}, true)
		}
		s.expectMessages(t)
		if n := s.flushes - before; n > 0 {
			t.Errorf("changes of another client woke the subscriber %d times, want never", n)
		}
		f.putSession("a", record.Session{}, true)
		s.expectMessages(t, "a online 101")
		f.putSession("a", record.Session{Offline: true}, false)
		f.sendGap(0)
		s.expectMessages(t, "a offline 102 current")
	})
}

func TestSubscriberGetsChangesAfterAnotherOneHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFakeStore(), &fakeSink{}
		h := newHub(t, f)
		subscribe(t, h, "a", false, s)
		other, err := h.Subscribe(watch.Topic{Namespace: "im", Presence: "phone", Client: "a"})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := other.Stream(ctx, false, &fakeSink{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the other subscription ended with %v, want its deadline", err)
		}
		other.Close()
		f.putSession("a", record.Session{}, true)
		s.expectMessages(t, "a online 1")
	})
}
