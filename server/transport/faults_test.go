package transport

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDelayedAnswersKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := NewFaults()
		queue := faults.startDelayQueue()
		defer queue.stop()
		begun := time.Now()
		var sent []int
		send := func(i int, after time.Duration) {
			queue.schedule(func() {
				if took := time.Since(begun); took != after {
					t.Errorf("message %d was sent after %v, want %v", i, took, after)
				}
				sent = append(sent, i)
			})
		}
		send(0, 0)
		faults.SetAnswerDelay(time.Second)
		for i := 1; i < 6; i++ {
			send(i, time.Second)
		}
		faults.SetAnswerDelay(0)
		send(6, time.Second) // must not overtake the delayed messages
		time.Sleep(2 * time.Second)
		synctest.Wait()
		for i, got := range sent {
			if got != i {
				t.Errorf("messages were sent in the order %v", sent)
				break
			}
		}
		if len(sent) != 7 {
			t.Errorf("%d of 7 messages were sent", len(sent))
		}
	})
}
