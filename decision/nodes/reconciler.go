package nodes

import (
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// activePodCountInterval is how often the controller counts replacement pods while some pods of a tainted
	// node aren't replaced yet. idlePodCountInterval is the interval after all of them have been replaced.
	activePodCountInterval = 200 * time.Millisecond
	idlePodCountInterval   = 10 * time.Second
	// maxEvidenceBytes is the maximum length of a message about a node when a status or an Event quotes it.
	maxEvidenceBytes = 800
)

// Input holds the arguments of Reconciler.Decide.
type Input struct {
	Result     *assess.Result
	LeaderTerm int64
	Pods       iter.Seq[*corev1.Pod]
	// CanTaint is true if the controller may patch nodes, and CanSetCondition is true if it may patch their
	// status. TaintPermissionDenied is true if a permission check has shown that it may not patch nodes.
	CanTaint, CanSetCondition, TaintPermissionDenied bool
}

// Reconciler taints dead nodes and sets their condition. It remembers the pods of tainted nodes.
type Reconciler struct {
	// InstallationNamespace is the namespace of this installation.
	InstallationNamespace string

	leaderTerm            int64
	evacuations           map[string]*trackedEvacuation // by node
	lastPodCountAt        time.Time
	nodesOverTaintLimit   []string
	taintPermissionDenied bool
	taintEnabled          map[types.NamespacedName]bool // by Presence
	affected              affectedNodes
}

// trackedEvacuation is the Evacuation of one tainted node, together with the data needed to send a Kubernetes
// Event when all its pods are replaced.
type trackedEvacuation struct {
	*Evacuation
	presence            effect.ObjectRef
	podsCountedOnce     bool
	completionEventSent bool
}

// WantsTaints reports whether a Presence wants dead nodes tainted.
func WantsTaints(r *assess.Result) bool {
	for _, group := range r.Groups {
		if hasMode(group, isTaintMode) && len(group.Members) > 0 {
			return true
		}
	}
	return false
}

func isTaintMode(m v1alpha1.OnDeadMode) bool   { return m == v1alpha1.OnDeadTaint }
func isEnabledMode(m v1alpha1.OnDeadMode) bool { return m != v1alpha1.OnDeadOff }

// Decide returns the effects that update the taints and conditions of nodes, and the time at which to call
// Decide again.
func (rec *Reconciler) Decide(in Input) (effects []effect.Effect, next time.Time) {
	r := in.Result
	affected := rec.affected.of(r)
	wanted := presenceByNode(r, affected, isTaintMode)
	rec.taintEnabled = map[types.NamespacedName]bool{}
	for key, group := range r.Groups {
		if hasMode(group, isTaintMode) {
			rec.taintEnabled[key] = true
		}
	}
	if r.NodeJudgement.Brake.FailoverStopped && !r.HasLostMinority {
		affected = nil // no taint changes, and the condition Frozen says why
	}
	nodes := make([]TaintInput, 0, len(affected))
	for name, n := range affected {
		input := TaintInput{
			Name: name, Verdict: r.NodeJudgement.Verdicts[name], DeadFor: r.NodeDeadFor(name), ExemptFromTainting: n.HasPausedAnnotation,
			Tainted: n.HasDeadNodeTaint, TaintedByUs: n.IsTaintedBy(rec.InstallationNamespace), AnnotatedByUs: n.TaintedBy == rec.InstallationNamespace,
		}
		if p := wanted[name]; p != nil {
			input.TaintEnabled, input.TaintAfter, input.ExemptFromTainting = true, p.Spec.Nodes.OnDead.TaintAfter(), n.HasPausedAnnotation || hasPausedAnnotation(p)
		}
		nodes = append(nodes, input)
	}
	d := decideTaints(r.Controller.Now, nodes, len(r.Inventory.Nodes), r.NodeJudgement.Brake)
	for _, n := range nodes {
		if r.HasLostMinority && n.TaintEnabled && !n.Tainted && n.Verdict.State == verdict.Dead {
			// The brake prevents the taint, but clients still move. No condition shows the brake then, so list the
			// node here to explain why it isn't tainted.
			d.NodesOverTaintLimit = append(d.NodesOverTaintLimit, n.Name)
		}
	}
	slices.Sort(d.NodesOverTaintLimit)
	if !in.CanTaint && WantsTaints(r) {
		d = TaintDecision{}
	}
	rec.nodesOverTaintLimit, rec.taintPermissionDenied = d.NodesOverTaintLimit, in.TaintPermissionDenied
	for _, change := range []struct {
		op    effect.TaintOp
		nodes []string
	}{{effect.TaintAdd, d.NodesToTaint}, {effect.TaintRemove, d.NodesToUntaint}, {effect.TaintRemoveAnnotation, d.NodesWithStaleAnnotation}} {
		for _, n := range change.nodes {
			v := r.NodeJudgement.Verdicts[n]
			e := effect.UpdateTaint{Node: n, Op: change.op, Verdict: effect.NodeVerdict{State: v.State, Message: v.Message}}
			if p := wanted[n]; p != nil {
				e.Presence = effect.RefOf("Presence", p)
			}
			effects = append(effects, e)
		}
	}
	if in.CanSetCondition {
		effects = append(effects, rec.syncDeadConditions(r)...)
	}
	events, next := rec.countReplacedPods(in, wanted)
	if holdUntil := r.NodeJudgement.Brake.DelayFailoverUntil; r.Controller.Now.Before(holdUntil) {
		next = timing.Earliest(next, holdUntil)
	}
	return append(effects, events...), next
}

// NeedsConditionUpdates reports whether the condition v1alpha1.NodeDead of any node has to change.
func (rec *Reconciler) NeedsConditionUpdates(r *assess.Result) bool {
	return len(rec.syncDeadConditions(r)) > 0
}

// syncDeadConditions returns the effects that set the NodeDead condition on nodes. Other tools read the condition
// to power a node off. The condition is added when a node first dies, and becomes False when the node recovers.
//
// The condition follows the same rules as the taint, so this function calls decideTaints with the condition in
// place of the taint. It passes no delay, because the other tools have their own.
func (rec *Reconciler) syncDeadConditions(r *assess.Result) (effects []effect.Effect) {
	if r.NodeJudgement.Brake.FailoverStopped {
		return nil
	}
	affected := rec.affected.of(r)
	watched := presenceByNode(r, affected, isEnabledMode)
	nodes := make([]TaintInput, 0, len(affected))
	for name, n := range affected {
		p := watched[name]
		nodes = append(nodes, TaintInput{
			Name: name, Verdict: r.NodeJudgement.Verdicts[name], TaintEnabled: p != nil,
			ExemptFromTainting: n.HasPausedAnnotation || p != nil && hasPausedAnnotation(p),
			Tainted:            n.MarkedDeadBy != "", TaintedByUs: n.MarkedDeadBy == rec.InstallationNamespace,
		})
	}
	d := decideTaints(r.Controller.Now, nodes, len(r.Inventory.Nodes), r.NodeJudgement.Brake)
	for _, n := range d.NodesToTaint {
		v := r.NodeJudgement.Verdicts[n]
		effects = append(effects, effect.SetNodeCondition{Node: n, Dead: true, Reason: v.Reason, Message: cluster.NodeDeadMessagePrefix(rec.InstallationNamespace) + v.Message})
	}
	for _, n := range d.NodesToUntaint {
		v, message := r.NodeJudgement.Verdicts[n], "The node answers again."
		if v.State == verdict.Dead {
			message = "No Presence selects the node any more."
		}
		effects = append(effects, effect.SetNodeCondition{Node: n, Reason: v.Reason, Message: cluster.NodeDeadMessagePrefix(rec.InstallationNamespace) + message})
	}
	return effects
}

// countReplacedPods counts how many pods evicted from tainted nodes have been replaced on other nodes. It
// returns an Event for each node whose last pod was just replaced.
func (rec *Reconciler) countReplacedPods(in Input, wanted map[string]*v1alpha1.Presence) (events []effect.Effect, next time.Time) {
	if rec.leaderTerm != in.LeaderTerm || rec.evacuations == nil {
		rec.leaderTerm, rec.evacuations = in.LeaderTerm, map[string]*trackedEvacuation{}
	}
	for name, n := range rec.affected.of(in.Result) {
		e, p := rec.evacuations[name], wanted[name]
		switch {
		case !n.IsTaintedBy(rec.InstallationNamespace), e == nil && p == nil:
			continue
		case e == nil:
			e = &trackedEvacuation{Evacuation: NewEvacuation(name, n.TaintedAt)}
			rec.evacuations[name] = e
		}
		if p != nil {
			e.presence = effect.RefOf("Presence", p)
		}
	}
	for name := range rec.evacuations {
		if !in.Result.Inventory.Nodes[name].IsTaintedBy(rec.InstallationNamespace) {
			delete(rec.evacuations, name)
		}
	}
	if len(rec.evacuations) == 0 {
		return nil, time.Time{}
	}
	now, interval := in.Result.Controller.Now, idlePodCountInterval
	all := make([]*Evacuation, 0, len(rec.evacuations))
	for _, e := range rec.evacuations {
		all = append(all, e.Evacuation)
		if !e.completionEventSent {
			interval = activePodCountInterval
		}
	}
	if now.Sub(rec.lastPodCountAt) < interval {
		return nil, rec.lastPodCountAt.Add(interval)
	}
	rec.lastPodCountAt = now
	UpdateEvacuations(now, all, managedPods(in.Pods))
	for _, e := range rec.evacuations {
		first := !e.podsCountedOnce
		e.podsCountedOnce = true
		took, done := e.Duration(now)
		if !done || e.completionEventSent {
			continue
		}
		e.completionEventSent = true
		// Skip the Event if all pods were already replaced at this leader's first count, because a previous leader
		// has sent it.
		if !first {
			events = append(events, podsReplacedEvent(e.presence, e.Node, e.EvictedCount(), took))
		}
	}
	return events, now.Add(interval)
}

// managedPods returns the pods that their workload would recreate on another node.
func managedPods(pods iter.Seq[*corev1.Pod]) []ManagedPod {
	var all []ManagedPod
	for p := range pods {
		owner := metav1.GetControllerOfNoCopy(p)
		if owner == nil || owner.Kind == "DaemonSet" || owner.Kind == "Node" || p.Spec.NodeName == "" {
			continue
		}
		s := cluster.PodOf(p)
		all = append(all, ManagedPod{
			UID: string(p.UID), Name: s.Name, OwnerUID: string(owner.UID), OwnerKind: owner.Kind,
			Node: s.Node, Ready: s.Ready, Terminating: s.Terminating, CreatedAt: p.CreationTimestamp.Time,
		})
	}
	return all
}

// EvacuationStatus returns the entries of status.evacuations for the tainted nodes of a Presence. blocked
// says what prevents dead nodes from being tainted.
func (rec *Reconciler) EvacuationStatus(now time.Time, presence types.NamespacedName) (all []v1alpha1.Evacuation, blocked problem.Problem) {
	for _, e := range rec.evacuations {
		if e.presence.Namespace != presence.Namespace || e.presence.Name != presence.Name {
			continue
		}
		status := v1alpha1.Evacuation{
			Node: e.Node, TaintedAt: cluster.APIMicroTime(e.TaintedAt), Pods: int32(e.EvictedCount()), Elsewhere: int32(e.ReplacedCount()), Message: truncate(e.UnreplacedPodsMessage()),
		}
		if took, done := e.Duration(now); done {
			status.Took = &metav1.Duration{Duration: took.Round(time.Millisecond)}
		}
		all = append(all, status)
	}
	slices.SortFunc(all, func(a, b v1alpha1.Evacuation) int { return strings.Compare(a.Node, b.Node) })
	switch {
	case !rec.taintEnabled[presence]:
		return all, problem.Problem{}
	case rec.taintPermissionDenied:
		return all, problem.Usual(v1alpha1.ReasonMayNotTaint)
	case len(rec.nodesOverTaintLimit) > 0:
		return all, problem.Newf(v1alpha1.ReasonTooManyLost, "%s isn't tainted, because too many nodes have failed or are tainted already.", strings.Join(rec.nodesOverTaintLimit[:min(len(rec.nodesOverTaintLimit), 5)], ", "))
	}
	return all, problem.Problem{}
}

// truncate cuts a text so that it fits into a status or an Event.
func truncate(s string) string {
	if len(s) > maxEvidenceBytes {
		return strings.ToValidUTF8(s[:maxEvidenceBytes], "")
	}
	return s
}
