package core_test

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestTheWriteThatEndsAFailoverGoesOnIfTheWatchShowsItFirst(t *testing.T) {
	w := newClusterWithLimits(t, 3, v1alpha1.FailoverPolicy{})
	w.report(w.running[0], wire.ProbeHung)
	for range 120 {
		w.now = w.now.Add(time.Second)
		for _, e := range w.core.Decide(w.now, 0).EffectsToStart {
			write, isWrite := e.(effect.WriteFailoverStatus)
			if !isWrite || !failover.IsFinished(write.Failover) {
				w.Execute(e)
				continue
			}
			w.apply(core.ObjectUpdate{Failover: w.API.UpdateAsController(write.Failover)})
			if slices.Contains(w.core.Decide(w.now, 0).EffectKeysToStop, write.Key()) {
				t.Error("the write is cancelled, so no Event announces the end")
			}
			return
		}
	}
	t.Fatal("the Failover hasn't ended")
}
