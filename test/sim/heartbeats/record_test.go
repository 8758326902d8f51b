package heartbeats

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// TestARestoredCoreDecidesLikeTheOriginal takes a snapshot of each controller at a random moment of random scenarios. The
// restored core must make all decisions that the original has made in the 20 seconds afterwards.
func TestARestoredCoreDecidesLikeTheOriginal(t *testing.T) {
	useFixedSeed(t)
	scenarios, effects := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		scenarios++
		sc := drawScenario(t)
		cl := newSimCluster(sc.Cluster, rapid.Uint64().Draw(t, "seed"))
		cl.scheduleSteps(sc.Steps)
		cl.runUntil(time.Duration(rapid.IntRange(1, 45000).Draw(t, "moment")) * time.Millisecond)
		recordings := make([]bytes.Buffer, len(cl.controllers))
		for i, c := range cl.controllers {
			c.recorder = core.NewRecorder(&recordings[i])
			if err := c.recorder.WriteHeader(c.clock(), c.core.Snapshot()); err != nil {
				t.Fatal(err)
			}
		}
		cl.runUntil(cl.now + 20*time.Second)
		for i := range recordings {
			err := core.Replay(&recordings[i], func(at time.Time, now, recorded []byte) error {
				effects += bytes.Count(recorded, []byte(`"kind"`))
				if !bytes.Equal(now, recorded) {
					return fmt.Errorf("after %v, the restored core decides\n%s\nand the original\n%s", at.Sub(epoch), now, recorded)
				}
				return nil
			})
			if err != nil {
				t.Fatalf("controller %d in %v: %v", i, sc.Steps, err)
			}
		}
	})
	if effects < scenarios*testsize.Choose(10, 20) {
		t.Errorf("%d scenarios had only %d effects to compare", scenarios, effects)
	}
}
