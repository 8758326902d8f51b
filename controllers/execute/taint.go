package execute

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientretry "k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

// This file marks dead nodes. It adds a taint, so that their pods are recreated on other nodes,
// and sets a condition for other tools.

// NodeWriter changes the taint and the condition of dead nodes. Every field is required.
type NodeWriter struct {
	API client.Client
	// Live reads from the API server, and not from a cache.
	Live client.Reader
	// Installation is the namespace of this installation. The taint's annotation and the condition's
	// message contain it.
	Installation string
}

// Do adds or removes the taint of a node, or removes the annotation that records which installation set the
// taint. changed is false if there was nothing to do.
func (n NodeWriter) Do(ctx context.Context, op effect.TaintOp, name string) (changed bool, err error) {
	err = clientretry.RetryOnConflict(clientretry.DefaultBackoff, func() error {
		changed, err = n.patchTaintOnce(ctx, op, name)
		return err
	})
	return changed, client.IgnoreNotFound(err)
}

func (n NodeWriter) patchTaintOnce(ctx context.Context, op effect.TaintOp, name string) (changed bool, err error) {
	var node corev1.Node
	if err := n.Live.Get(ctx, types.NamespacedName{Name: name}, &node); err != nil {
		return false, err
	}
	marks := cluster.NodeMarkersOf(&node)
	isOwnTaint := marks.IsTaintedBy(n.Installation)
	taints := slices.Clone(node.Spec.Taints)
	var taintedBy any // null removes the annotation
	switch {
	case op == effect.TaintAdd && !marks.HasDeadNodeTaint:
		taintedBy = n.Installation
		taints = append(taints, corev1.Taint{
			Key: v1alpha1.UnreachableTaint, Effect: corev1.TaintEffectNoExecute, TimeAdded: new(metav1.NewTime(time.Now())),
		})
	case op == effect.TaintRemove && isOwnTaint:
		taints = slices.DeleteFunc(taints, func(t corev1.Taint) bool {
			return t.Key == v1alpha1.UnreachableTaint && t.Effect == corev1.TaintEffectNoExecute
		})
	case op == effect.TaintRemoveAnnotation && !isOwnTaint && marks.TaintedBy == n.Installation:
	default:
		return false, nil
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{
			"uid": node.UID, "resourceVersion": node.ResourceVersion,
			"annotations": map[string]any{v1alpha1.TaintedByAnnotation: taintedBy},
		},
		"spec": map[string]any{"taints": taints},
	})
	if err != nil {
		return false, err
	}
	return true, n.API.Patch(ctx, &node, client.RawPatch(types.MergePatchType, patch), client.FieldOwner(effect.FieldManager))
}

// Release removes the taint of this installation from a node, even if the node is dead. It is for
// uninstalling Rollcall.
func (n NodeWriter) Release(ctx context.Context, name string) (changed bool, err error) {
	for _, op := range []effect.TaintOp{effect.TaintRemove, effect.TaintRemoveAnnotation} {
		opChanged, err := n.Do(ctx, op, name)
		if err != nil {
			return changed, err
		}
		changed = changed || opChanged
	}
	return changed, nil
}

// Mark sets the condition v1alpha1.NodeDead of a node.
func (n NodeWriter) Mark(ctx context.Context, e effect.SetNodeCondition) error {
	now := metav1.NewTime(time.Now())
	c := corev1.NodeCondition{
		Type: v1alpha1.NodeDead, Status: corev1.ConditionFalse, Reason: e.Reason, Message: e.Message,
		LastHeartbeatTime: now, LastTransitionTime: now,
	}
	if e.Dead {
		c.Status = corev1.ConditionTrue
	}
	return client.IgnoreNotFound(n.patchCondition(ctx, e.Node, c))
}

// patchCondition changes one condition of a node. The strategic merge patch leaves other conditions
// unchanged.
func (n NodeWriter) patchCondition(ctx context.Context, node string, condition any) error {
	body, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []any{condition}}})
	if err != nil {
		return err
	}
	object := &corev1.Node{Name: node}
	return n.API.Status().Patch(ctx, object, client.RawPatch(types.StrategicMergePatchType, body), client.FieldOwner(effect.FieldManager))
}

// Unmark removes the NodeDead conditions that this installation has set from all nodes. It is called when
// Rollcall is uninstalled, because other tools would turn off a node whose condition stayed True.
func (n NodeWriter) Unmark(ctx context.Context) error {
	var nodes corev1.NodeList
	if err := n.Live.List(ctx, &nodes); err != nil {
		return err
	}
	for i := range nodes.Items {
		for _, c := range nodes.Items[i].Status.Conditions {
			if c.Type != v1alpha1.NodeDead || !strings.HasPrefix(c.Message, cluster.NodeDeadMessagePrefix(n.Installation)) {
				continue
			}
			err := n.patchCondition(ctx, nodes.Items[i].Name, map[string]any{"$patch": "delete", "type": c.Type})
			if client.IgnoreNotFound(err) != nil {
				return err
			}
		}
	}
	return nil
}
