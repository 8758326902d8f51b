package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Node is a node that can run an agent.
type Node struct {
	Name string
	Zone string
	NodeMarkers
	labels         labels.Set
	blockingTaints []string
}

// NodeMarkers are the taint, the condition and the annotations that users and Rollcall have set on a Node.
type NodeMarkers struct {
	// HasDeadNodeTaint is true if the node has the NoExecute taint for unreachable nodes. TaintedAt is when
	// the taint was added, or zero if that is unknown. TaintedBy is the Rollcall installation that the node's
	// TaintedByAnnotation names.
	HasDeadNodeTaint bool
	TaintedAt        time.Time
	TaintedBy        string
	// MarkedDeadBy is the installation that has set the condition v1alpha1.NodeDead to True. It is
	// empty if none has.
	MarkedDeadBy string
	// HasPausedAnnotation is true if a user has annotated the node so that Rollcall takes no action on it.
	HasPausedAnnotation bool
}

// IsTaintedBy reports whether an installation has added the taint. The annotation alone doesn't prove that: a user
// may have removed the taint by hand, left the annotation, and added another taint later. So the taint must also
// have timeAdded, which Rollcall always sets and other tools don't.
func (m NodeMarkers) IsTaintedBy(installation string) bool {
	return m.HasDeadNodeTaint && !m.TaintedAt.IsZero() && m.TaintedBy == installation
}

// NodeDeadMessagePrefix returns the prefix of the message of a node's NodeDead condition. The prefix names
// the Rollcall installation that wrote the condition, because conditions have no field for their author.
func NodeDeadMessagePrefix(installation string) string {
	return installationMessagePrefix + installation + ": "
}

const installationMessagePrefix = "Rollcall in namespace "

// NodeMarkersOf extracts the taint, the condition and the annotations that Rollcall uses from a Node.
func NodeMarkersOf(n *corev1.Node) NodeMarkers {
	m := NodeMarkers{TaintedBy: n.Annotations[v1alpha1.TaintedByAnnotation]}
	_, m.HasPausedAnnotation = n.Annotations[v1alpha1.PausedAnnotation]
	for _, t := range n.Spec.Taints {
		if t.Key == v1alpha1.UnreachableTaint && t.Effect == corev1.TaintEffectNoExecute {
			m.HasDeadNodeTaint = true
			if t.TimeAdded != nil {
				m.TaintedAt = t.TimeAdded.Time
			}
		}
	}
	for _, c := range n.Status.Conditions {
		if c.Type == v1alpha1.NodeDead && c.Status == corev1.ConditionTrue {
			m.MarkedDeadBy, _, _ = strings.Cut(strings.TrimPrefix(c.Message, installationMessagePrefix), ": ")
		}
	}
	return m
}

// canRunAgent reports whether agents can run on a node. They need Linux, and no pod of a DaemonSet can run on
// AWS Fargate or on a virtual node. The chart excludes the same nodes (rollcall.agentAffinity).
func canRunAgent(n *corev1.Node) bool {
	return cmp.Or(n.Labels[corev1.LabelOSStable], "linux") == "linux" &&
		n.Labels["eks.amazonaws.com/compute-type"] != "fargate" && n.Labels["type"] != "virtual-kubelet"
}

// removalTaints are the taints that the cluster autoscaler and Karpenter add to a node before they remove it.
var removalTaints = []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"}

// IsNodeRetiring reports whether a node is marked for removal, or was drained. A cordon alone isn't enough,
// because an upgrade may cordon all nodes long before it drains them.
func (o *ObjectCache) IsNodeRetiring(name string) bool {
	n := o.nodes[name]
	if n == nil {
		return false
	}
	hasTaint := func(keys ...string) bool {
		return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return slices.Contains(keys, t.Key) })
	}
	if n.DeletionTimestamp != nil || hasTaint(removalTaints...) {
		return true
	}
	return hasTaint(corev1.TaintNodeUnschedulable) && !slices.ContainsFunc(o.PodsOnNode(name), func(p *corev1.Pod) bool {
		return !pods.IsFinished(p) && !pods.SurvivesDrain(p)
	})
}

// blockingTaints returns the taints of a node that keep new pods away.
func blockingTaints(n *corev1.Node) (all []string) {
	for _, t := range n.Spec.Taints {
		if t.Effect != corev1.TaintEffectPreferNoSchedule {
			all = append(all, strings.TrimPrefix(t.ToString(), "="))
		}
	}
	return all
}
