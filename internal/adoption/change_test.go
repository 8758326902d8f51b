package adoption

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestPatchFailsIfObjectChangedSincePlan(t *testing.T) {
	change := ObjectChange{
		Object: ObjectRef{Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Name: "web-1", UID: "1"},
		Edits:  []FieldEdit{{Path: []string{"metadata", "labels", acceptingLabelKey}, NewValue: labelValueTrue}},
	}
	undo := ObjectChange{Object: change.Object, Edits: []FieldEdit{{Path: change.Edits[0].Path, OldValue: labelValueTrue}}}
	for _, tt := range []struct {
		name           string
		change         ObjectChange
		uid            string
		labels         map[string]any
		patch, wantErr string
	}{
		{"an unchanged object", change, "1", map[string]any{"app": "web"}, `{"metadata":{"labels":{"rollcall.dev/accepting":"true"},"resourceVersion":"7"}}`, ""},
		{"without any labels", change, "1", nil, `{"metadata":{"labels":{"rollcall.dev/accepting":"true"},"resourceVersion":"7"}}`, ""},
		{"made already", change, "1", map[string]any{acceptingLabelKey: labelValueTrue}, "", ""},
		{"changed meanwhile", change, "1", map[string]any{acceptingLabelKey: labelValueFalse}, "", "has changed to false in the meantime"},
		{"another object with the same name", change, "2", map[string]any{"app": "web"}, "", "recreated in the meantime"},
		{"undoing the change", undo, "1", map[string]any{acceptingLabelKey: labelValueTrue}, `{"metadata":{"labels":{"rollcall.dev/accepting":null},"resourceVersion":"7"}}`, ""},
		{"undoing a change that is already undone", undo, "1", nil, "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			meta := map[string]any{"uid": tt.uid, "resourceVersion": "7"}
			if tt.labels != nil {
				meta["labels"] = tt.labels
			}
			patch, err := tt.change.MergePatch(&unstructured.Unstructured{Object: map[string]any{"metadata": meta}})
			if string(patch) != tt.patch || (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("%s, %v", patch, err)
			}
		})
	}
}

func TestAwaitIsMetWhenRolloutIsDone(t *testing.T) {
	type fields = map[string]any
	statefulSet := func(current string, ready, observedGeneration int64) fields {
		return fields{"kind": "StatefulSet", "spec": fields{"replicas": int64(2)}, "status": fields{
			"observedGeneration": observedGeneration, "currentRevision": current, "updateRevision": "db-2", "readyReplicas": ready,
		}}
	}
	daemonSet := func(updated, available int64) fields {
		return fields{"kind": "DaemonSet", "status": fields{
			"observedGeneration": int64(3), "desiredNumberScheduled": int64(2), "updatedNumberScheduled": updated, "numberAvailable": available,
		}}
	}
	rollout := func(stable string, updated int64) fields {
		return fields{"kind": "Rollout", "spec": fields{"replicas": int64(2)}, "status": fields{
			"observedGeneration": "3", "stableRS": stable, "currentPodHash": "new", "updatedReplicas": updated, "availableReplicas": int64(2),
		}}
	}
	for _, tt := range []struct {
		name      string
		condition WaitCondition
		object    fields
		met       bool
	}{
		{"nothing", NoWait, fields{}, true},
		{"no status yet", WaitObservedGeneration, fields{}, false},
		{"an earlier generation was seen", WaitObservedGeneration, statefulSet("db-1", 2, 2), false},
		{"this generation was seen", WaitObservedGeneration, statefulSet("db-1", 2, 3), true},
		{"a StatefulSet in the middle", WaitRolledOut, statefulSet("db-1", 2, 3), false},
		{"a StatefulSet whose last pod is not ready", WaitRolledOut, statefulSet("db-2", 1, 3), false},
		{"a StatefulSet whose controller has not begun", WaitRolledOut, statefulSet("db-2", 2, 2), false},
		{"a StatefulSet", WaitRolledOut, statefulSet("db-2", 2, 3), true},
		{"a DaemonSet in the middle", WaitRolledOut, daemonSet(1, 2), false},
		{"a DaemonSet whose last pod is not available", WaitRolledOut, daemonSet(2, 1), false},
		{"a DaemonSet", WaitRolledOut, daemonSet(2, 2), true},
		{"a Rollout that waits to be promoted", WaitRolledOut, rollout("old", 2), false},
		{"a Rollout in the middle", WaitRolledOut, rollout("new", 1), false},
		{"a Rollout", WaitRolledOut, rollout("new", 2), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if met := tt.condition.IsMet(&unstructured.Unstructured{Object: tt.object}, 3); met != tt.met {
				t.Errorf("met: %v", met)
			}
		})
	}
}
