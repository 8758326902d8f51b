package memo

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallersShareALookupUntilItsResultIsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lookups, failure := 0, error(nil)
		m := New(1, time.Minute, func(context.Context, string) (int, error) {
			lookups++
			<-time.After(time.Second)
			return lookups, failure
		})
		expect := func(want int) {
			t.Helper()
			if got, err := m.Get(t.Context(), "key"); got != want || !errors.Is(err, failure) {
				t.Errorf("got the result of lookup %d and the error %v, want lookup %d", got, err, want)
			}
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := m.Get(impatient, "key"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an impatient caller has got the error %v", err)
		}
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { expect(1) })
		}
		callers.Wait()
		failure = errors.New("down")
		time.Sleep(2 * time.Minute)
		expect(2)
		expect(2)
		time.Sleep(2 * errorLifetime)
		expect(3)
	})
}
