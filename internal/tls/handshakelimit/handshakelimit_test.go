package handshakelimit

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLastToComeIsServedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := New(1)
		if err := all.Take(t.Context()); err != nil {
			t.Fatalf("got no turn, though one is free: %v", err)
		}
		got := make(chan int, 4)
		var crowd sync.WaitGroup
		for i := range 4 {
			crowd.Go(func() {
				patience := time.Minute
				if i == 2 {
					patience = time.Second
				}
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				if err := all.Take(ctx); err != nil {
					if !errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("error %v, want that of the context", err)
					}
					got <- -i
					return
				}
				got <- i
				all.Pass()
			})
			synctest.Wait()
		}
		time.Sleep(2 * time.Second)
		all.Pass()
		crowd.Wait()
		for _, want := range []int{-2, 3, 1, 0} {
			if i := <-got; i != want {
				t.Errorf("caller %d got the next turn, want %d", i, want)
			}
		}
		if free, waiting := all.Count(); free != 1 || waiting != 0 {
			t.Errorf("at the end, %d turns are free and %d callers wait, want 1 and 0", free, waiting)
		}
	})
}
