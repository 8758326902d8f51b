package certificate

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLastToComeIsServedFirst(l *testing.T) {
	synctest.Test(l, func(l *testing.T) {
		limiter := NewHandshakeLimiter(1)
		if err := limiter.Acquire(l.Context()); err != nil {
			l.Fatalf("got no turn, though one is free: %v", err)
		}
		got := make(chan int, 4)
		var callers sync.WaitGroup
		for i := range 4 {
			callers.Go(func() {
				timeout := time.Minute
				if i == 2 {
					timeout = time.Second
				}
				ctx, cancel := context.WithTimeout(l.Context(), timeout)
				defer cancel()
				if err := limiter.Acquire(ctx); err != nil {
					if !errors.Is(err, context.DeadlineExceeded) {
						l.Errorf("error %v, want that of the context", err)
					}
					got <- -i
					return
				}
				got <- i
				limiter.Release()
			})
			synctest.Wait()
		}
		time.Sleep(2 * time.Second)
		limiter.Release()
		callers.Wait()
		for _, want := range []int{-2, 3, 1, 0} {
			if i := <-got; i != want {
				l.Errorf("caller %d got the next turn, want %d", i, want)
			}
		}
		if free, waiting := limiter.Stats(); free != 1 || waiting != 0 {
			l.Errorf("at the end, %d turns are free and %d callers wait, want 1 and 0", free, waiting)
		}
	})
}

func TestLongestWaitIsThatOfTheOldestWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := NewHandshakeLimiter(0)
		for range 2 {
			go func() { _ = limiter.Acquire(t.Context()) }()
			time.Sleep(time.Second)
		}
		for released, want := range []time.Duration{2 * time.Second, 2 * time.Second, 0} {
			if got := limiter.LongestWait(time.Now()); got != want {
				t.Errorf("the longest wait after %d releases is %v, want %v", released, got, want)
			}
			limiter.Release()
		}
	})
}
