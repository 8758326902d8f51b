package dispatch

import (
	"log/slog"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/serving"
)

func TestAnEvictionThatNeverBeganDoesNotCountWhenThePodIsGone(t *testing.T) {
	var results []effect.Result
	q := New(NewThrottle(slog.New(slog.DiscardHandler)), func(in core.Input) { results = append(results, in.(core.EffectDone).Result) })
	eviction := effect.EvictPod{Pod: "shop/web-0", UID: "web-0", IsCounted: true}
	q.Submit(t.Context(), nil, core.Decision{EffectsToStart: []effect.Effect{eviction}})
	q.Submit(t.Context(), nil, core.Decision{EffectKeysToStop: []string{eviction.Key()}})
	if len(results) != 1 {
		t.Fatalf("got the results %v, want one", results)
	}
	if events := new(serving.Evictions).HandleResult(time.Time{}, eviction, results[0], nil); len(events) > 0 {
		t.Errorf("the eviction counts, and is announced with %+v", events)
	}
}
