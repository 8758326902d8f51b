package core

import (
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

var serversPresenceKey = types.NamespacedName{Namespace: "rollcall-system", Name: "servers"}

func statusWriteWithDead(n int32) effect.Effect {
	return effect.WritePresenceStatus{Presence: serversPresenceKey, Status: v1alpha1.PresenceStatus{Counts: v1alpha1.PresenceCounts{Dead: n}}}
}

func TestStatusOfPresenceWaitsOnlyForFailovers(t *testing.T) {
	start, _, _ := effectTracker{}.diff(benchStart, []effect.Effect{
		effect.PutCheckpoint{Pod: "im/a", FlapPenalty: &record.FlapPenalty{}}, effect.SetNodeCondition{Node: "node-1"}, statusWriteWithDead(1),
		effect.StateChanged{Pod: "im/a"}, effect.SetAcceptingLabel{Pod: "im/a"}, effect.PutDirective{Pod: "im/a"},
	})
	var got []string
	for _, e := range start {
		got = append(got, e.Key())
	}
	want := []string{"directive im/a", "label im/a", statusWriteWithDead(1).Key()}
	if len(got) != 6 || !slices.Equal(got[:3], want) {
		t.Errorf("got %q, want %q first", got, want)
	}
}

func TestStatusIsWrittenWhileItGoesOnChanging(t *testing.T) {
	a, now := effectTracker{}, benchStart
	var writing effect.Effect
	written := 0
	for i := range 100 { // one status write lasts as long as ten changes of the status
		start, stop, _ := a.diff(now, []effect.Effect{statusWriteWithDead(int32(i))})
		if len(stop) > 0 {
			t.Fatalf("change %d stops the write before it", i)
		}
		if len(start) > 0 {
			writing = start[0]
		}
		if i%10 == 9 {
			a.handleResult(now, effect.Result{Request: effect.Envelope{Effect: writing}})
			written++
		}
		now = now.Add(20 * time.Millisecond)
	}
	if start, _, _ := a.diff(now, []effect.Effect{statusWriteWithDead(99)}); written != 10 || len(start) != 1 {
		t.Errorf("after %d writes, the last change begins %d more, want 10 and 1", written, len(start))
	}
}
