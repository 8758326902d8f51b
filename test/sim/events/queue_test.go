package events

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestQueueAgreesWithAStableSort(t *testing.T) {
	type event struct {
		at     time.Duration
		number int
	}
	random := rand.New(rand.NewPCG(1, 2))
	var q Queue[int]
	var want []event
	for number := range 2000 {
		e := event{time.Duration(random.IntN(50)), number}
		q.Push(e.at, e.number)
		want = append(want, e)
		slices.SortStableFunc(want, func(a, b event) int { return cmp.Compare(a.at, b.at) })
		end := time.Duration(random.IntN(20))
		for ; q.HasEventUntil(end); want = want[1:] {
			if at, number := q.Pop(); (event{at, number}) != want[0] {
				t.Fatalf("got event %d at %v, want %+v", number, at, want[0])
			}
		}
		if len(want) > 0 && want[0].at <= end {
			t.Fatalf("the queue holds back %+v at %v", want[0], end)
		}
	}
}
