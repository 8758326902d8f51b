package cluster

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Node is a node that can run an agent.
type Node struct {
	Name   string `snapshot:"Name"`
	Zone   string `snapshot:"Zone"`
	Marks  `snapshot:"Marks"`
	labels labels.Set `snapshot:"labels"`
	repels []string   `snapshot:"repels"` // the taints that keep new pods away
}

// Marks are what people and Rollcall have written on a Node object.
type Marks struct {
	// HasTaint tells that the node has the taint for dead nodes. Tainted is when it was added,
	// and zero if that isn't known. TaintedBy is the installation in TaintedByAnnotation.
	HasTaint  bool      `snapshot:"HasTaint"`
	Tainted   time.Time `snapshot:"Tainted"`
	TaintedBy string    `snapshot:"TaintedBy"`
	// DeadBy is the installation that has set the condition v1alpha1.NodeDead to True. It is
	// empty if none has.
	DeadBy string `snapshot:"DeadBy"`
	// Paused tells that a person's annotation excludes the node from all actions.
	Paused bool `snapshot:"Paused"`
}

// Ours tells whether an installation has added the taint. The annotation alone doesn't prove
// it: somebody may have removed the taint by hand, left the annotation, and added a taint of
// their own later. Rollcall always sets the time of a taint. Other tools don't.
func (m Marks) Ours(installation string) bool {
	return m.HasTaint && !m.Tainted.IsZero() && m.TaintedBy == installation
}

// SaidBy returns the beginning of the message of the condition v1alpha1.NodeDead. It names the
// installation that wrote the condition, because a condition has no other field for that.
func SaidBy(installation string) string { return saidBy + installation + ": " }

const saidBy = "Rollcall in namespace "

// MarksOf reads the marks of a node.
func MarksOf(n *corev1.Node) Marks {
	m := Marks{TaintedBy: n.Annotations[v1alpha1.TaintedByAnnotation]}
	_, m.Paused = n.Annotations[v1alpha1.PausedAnnotation]
	for _, t := range n.Spec.Taints {
		if t.Key == v1alpha1.UnreachableTaint && t.Effect == corev1.TaintEffectNoExecute {
			m.HasTaint = true
			if t.TimeAdded != nil {
				m.Tainted = t.TimeAdded.Time
			}
		}
	}
	for _, c := range n.Status.Conditions {
		if c.Type == v1alpha1.NodeDead && c.Status == corev1.ConditionTrue {
			m.DeadBy, _, _ = strings.Cut(strings.TrimPrefix(c.Message, saidBy), ": ")
		}
	}
	return m
}

// canRunAgent tells whether agents can run on a node. No pod of a DaemonSet can run on AWS
// Fargate or on a virtual node, and the chart excludes both (rollcall.agentAffinity).
func canRunAgent(n *corev1.Node) bool {
	return n.Labels["eks.amazonaws.com/compute-type"] != "fargate" && n.Labels["type"] != "virtual-kubelet"
}

// repels are the taints of a node that keep new pods away.
func repels(n *corev1.Node) (all []string) {
	for _, t := range n.Spec.Taints {
		if t.Effect != corev1.TaintEffectPreferNoSchedule {
			all = append(all, strings.TrimPrefix(t.ToString(), "="))
		}
	}
	return all
}
