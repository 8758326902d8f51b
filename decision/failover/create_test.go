package failover

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// In a replay, the result of an effect is read from a file. So its Failover isn't the same pointer
// as in the decision.
func TestReplayDelaysRetryOfFailedFailoverCreation(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	f := New(v1alpha1.Installation{Namespace: "rollcall-system"}, cluster.NewObjectCache())
	f.QueueCreation(now, &v1alpha1.Presence{Namespace: "im", Name: "servers"}, plan.ClientMove{Pod: "im/server-0"}, evidence.ClientBaseline{})
	started := f.PendingCreationEffects(now)
	if len(started) != 1 {
		t.Fatalf("got %d effects, want 1", len(started))
	}
	read := effect.CreateFailover{Failover: started[0].(effect.CreateFailover).Failover.DeepCopy()}
	f.HandleCreateResult(now, effect.Result{Request: effect.Envelope{Effect: read}, Error: "no"}, read)
	if again := f.PendingCreationEffects(now.Add(time.Second)); len(again) != 0 {
		t.Errorf("a failed creation is repeated within a second: %v", again)
	}
}
