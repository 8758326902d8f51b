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
		f := newFake()
		h := newHub(t, f)
		sinks := make([]sink, 500)
		for i := range sinks {
			f.put(fmt.Sprint("c", i), record.Session{}, true)
			follow(t, h, fmt.Sprint("c", i), true, &sinks[i])
			time.Sleep(2 * time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		for i := range sinks {
			sinks[i].expect(t, fmt.Sprintf("c%d online %d current", i, i+1))
		}
		if f.reads > 20 {
			t.Errorf("%d subscribers in a second caused %d requests, want at most 20", len(sinks), f.reads)
		}
	})
}

func TestFailedReadEndsSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.away = true
		if err := <-follow(t, newHub(t, f), "a", true, &sink{}); !errors.Is(err, errAway) {
			t.Errorf("the subscription ended with %v, want the store's error", err)
		}
	})
}

func TestSubscriberSleepsThroughChangesOfOtherClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		follow(t, newHub(t, f, func(c *watch.Config) { c.Log = 8 }), "a", false, s)
		before := s.flushes
		for range 100 { // more than the log keeps
			f.put("b", record.Session{}, true)
		}
		s.expect(t)
		if n := s.flushes - before; n > 0 {
			t.Errorf("changes of another client woke the subscriber %d times, want never", n)
		}
		f.put("a", record.Session{}, true)
		s.expect(t, "a online 101")
		f.put("a", record.Session{Offline: true}, false)
		f.gap(0)
		s.expect(t, "a offline 102 current")
	})
}

func TestSubscriberGetsChangesAfterAnotherOneHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFake(), &sink{}
		h := newHub(t, f)
		follow(t, h, "a", false, s)
		other, err := h.Join(watch.Topic{Namespace: "im", Presence: "phone", Client: "a"})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := other.Follow(ctx, false, &sink{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the other subscription ended with %v, want its deadline", err)
		}
		other.Leave()
		f.put("a", record.Session{}, true)
		s.expect(t, "a online 1")
	})
}
