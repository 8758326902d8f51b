package verdict_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestKeptAssignmentEqualsNewOne(t *testing.T) {
	random, kept := rand.New(rand.NewPCG(1, 0)), 0
	for round := range 3000 {
		var earlier, later []verdict.ObserverCandidate
		zones, k := 1+random.IntN(4), 1+random.IntN(4)
		for i := range 1 + random.IntN(20) {
			c := verdict.ObserverCandidate{Name: fmt.Sprint("node-", i), Zone: fmt.Sprint(random.IntN(zones))}
			if random.IntN(10) > 0 {
				earlier = append(earlier, c)
			}
			if random.IntN(20) == 0 {
				c.Zone = "new"
			}
			if random.IntN(10) > 0 {
				later = append(later, c)
			}
		}
		before, after, subject := verdict.NewObserverPool(earlier), verdict.NewObserverPool(later), fmt.Sprint("shop/web-", round)
		chosen := before.AssignWithLocalFallback(subject, "node-0", k)
		if !after.ChangeFrom(before).Keeps(chosen, subject, "node-0", k) {
			continue
		}
		kept++
		if want := after.AssignWithLocalFallback(subject, "node-0", k); !slices.Equal(chosen, want) {
			t.Fatalf("round %d keeps %v, but the new pool chooses %v", round, chosen, want)
		}
	}
	if kept < 1000 {
		t.Errorf("only %d assignments were kept", kept)
	}
}
