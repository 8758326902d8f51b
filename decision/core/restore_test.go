package core

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// The snapshot of an older version lacks the fields that were added later.
func TestCoreRestoresSnapshotOfOlderVersion(t *testing.T) {
	core, err := Restore([]byte("{}"))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, in := range []Input{
		ServerUpdate{Reset: true, Put: map[string]record.Server{"ns/a": {Incarnation: "1"}}},
		AgentSessionUpdate{Reset: true, Put: map[record.SessionKey]record.Session{{Client: "node-a:0"}: {}}},
		ObjectUpdate{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node-a"}}},
		LeadershipChange{Term: 1},
	} {
		core.Apply(now, in)
	}
	if d := core.Decide(now, 0); len(d.JudgeResult.NodeJudgement.Verdicts) != 1 {
		t.Errorf("the restored core has %d nodes, want 1", len(d.JudgeResult.NodeJudgement.Verdicts))
	}
}
