// Package report builds the reports that the plugin prints and that its web page shows: about a namespace, a
// pod, hangs, sessions, recordings, current requests and NetworkPolicies. It changes nothing in the cluster.
package report

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/presence"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// maxFinishedFailovers limits how many finished Failovers a report lists.
const maxFinishedFailovers = 3

// stateGone is the state of a deleted pod that its Presence no longer lists.
const stateGone = "Gone"

// Pod is the output of kubectl presence why for one pod.
type Pod struct {
	// PodName and PresenceName have the form "namespace/name". FailoverMode is the mode that is in effect.
	PodName      string `json:"server"`
	PresenceName string `json:"presence,omitempty"`
	FailoverMode string `json:"mode,omitempty"`
	// IsObservedOnly is true if the Presence asks for the mode Automatic, but the installation only observes.
	IsObservedOnly bool `json:"observeOnly,omitempty"`
	// DerivedFrom is the Service that the Presence is derived from. It is empty for a user's Presence.
	DerivedFrom string `json:"derivedFrom,omitempty"`
	// StateFromPresence is the pod's state according to the status of its Presence. It is nil if that couldn't be
	// read.
	StateFromPresence *reportedPodState `json:"status,omitempty"`
	// FailoverFreeze explains why failover is currently stopped. It is nil if failover isn't stopped, or if
	// IsFreezeStateKnown is false.
	FailoverFreeze     *explain.Frozen `json:"frozen,omitempty"`
	IsFreezeStateKnown bool            `json:"frozenKnown"`
	// DivertBlockedReason explains why Rollcall can't take this pod out of its Services, and so can't move
	// its clients. It is copied from the Presence's Diverted condition.
	DivertBlockedReason *conditionSummary `json:"stuck,omitempty"`
	// UnbalancedReason is set if servers.rebalance is on and a pod has more than its share of connections. It
	// comes from the condition Balanced, and includes what Rollcall does about the imbalance.
	UnbalancedReason *conditionSummary `json:"unbalanced,omitempty"`
	// Warnings are other problems of the Presence, such as a blocked probe. Their messages include the fix.
	Warnings []conditionSummary `json:"warnings,omitempty"`
	// PausedObjects lists the objects with the annotation rollcall.dev/paused.
	PausedObjects []string `json:"exempt,omitempty"`
	// Pod is the state of the Pod object. It is nil if the pod doesn't exist or couldn't be read.
	Pod *podState `json:"pod,omitempty"`
	// ControllerJudgement is the pod's state and the evidence for it, as a controller reports them. If it
	// is nil, ControllerError says why, unless the pod is gone.
	ControllerJudgement *explain.Judgement `json:"judgement,omitempty"`
	ControllerError     string             `json:"unasked,omitempty"`
	hasControllerFlag   bool               // --controller is set, so the response may not be the leader's
	// NoControllerFound is true if no controller pod exists.
	NoControllerFound bool `json:"unled,omitempty"`
	// APIError is the reason why the Kubernetes API couldn't be read. It is empty on success.
	APIError  string              `json:"unread,omitempty"`
	Failovers []v1alpha1.Failover `json:"failovers"`
	// Hangs are the pod's last hangs, the newest first.
	Hangs []hangRow `json:"hangs,omitempty"`
	// Events are the last Events about the pod, the newest first. They are only read if ControllerJudgement is nil.
	Events []podEvent `json:"events,omitempty"`
	// Stacks are the newest saved stacks, or nil.
	Stacks *savedStacks `json:"stacks,omitempty"`
	// Trouble is set while the pod fails its clients or makes them wait, or is out of service because it did.
	Trouble *podTrouble `json:"trouble,omitempty"`
}

type reportedPodState struct {
	State string `json:"state"`
	// Since is when the pod entered the state. It is zero if that isn't known.
	Since   time.Time `json:"since,omitzero"`
	Message string    `json:"message"`
	// StaleReason explains why the status may be out of date. It is empty if the status is current.
	StaleReason string `json:"stale,omitempty"`
}

type conditionSummary struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

type podState struct {
	AcceptingLabelValue string `json:"accepting,omitempty"`
	// ReadinessGateStatus is the status of the pod condition rollcall.dev/accepting. It is empty if the pod
	// doesn't have that condition.
	ReadinessGateStatus corev1.ConditionStatus `json:"gate,omitempty"`
	Terminating         bool                   `json:"terminating,omitempty"`
	// RemovedFromServices lists the Services in whose EndpointSlices Rollcall has marked the pod as not
	// ready.
	RemovedFromServices []string `json:"outOf,omitempty"`
	// DrainFailoverName is the name of the Failover that has drained the pod and still keeps it out of
	// service.
	DrainFailoverName string `json:"drained,omitempty"`
}

// ForPod collects the data that kubectl presence why prints for a pod.
func ForPod(ctx context.Context, c *cluster.Client, in cluster.Installation, key client.ObjectKey) (*Pod, error) {
	r := &Pod{PodName: key.String(), hasControllerFlag: in.ControllerURL != ""}
	s, apiErr := c.ReadPodObjects(ctx, key)
	if apiErr != nil {
		r.APIError = apiErr.Error()
		if in.ControllerURL == "" {
			return nil, fmt.Errorf("%w. To ask a controller without it, set --controller", apiErr)
		}
	} else if presence := r.fillFromKubeObjects(s); presence != nil {
		in = in.ForPresence(presence)
		statuses := &cluster.Statuses{Presences: slices.Clone(s.Presences), Failovers: slices.Clone(s.Failovers)}
		c.ReadCallees(ctx, statuses, key.Namespace)
		r.fillTrouble(statuses, presence, key.Name)
	} else {
		return nil, c.UnknownPodError(ctx, s)
	}
	j, err := in.FetchPodJudgement(ctx, c, key)
	if err != nil {
		if apiErr != nil {
			return nil, output.Failuref("neither the Kubernetes API nor a controller answers: %s. %w", apiErr, err)
		}
		r.setControllerError(err, in)
		r.Events = recentEvents(c.ListPodEvents(ctx, key))
		return r, nil
	}
	r.FailoverFreeze = currentFreeze(r.FailoverFreeze, j.Frozen)
	r.ControllerJudgement, r.PresenceName, r.FailoverMode, r.IsFreezeStateKnown = j, j.Presence, j.Mode, true
	return r, nil
}

// currentFreeze prefers the controller's report, which is newer. But only the Presence names a shared dependency or a
// lack of capacity, which is what remains after a move was undone.
func currentFreeze(ofPresence, ofController *explain.Frozen) *explain.Frozen {
	if f := ofPresence; f != nil && (f.Reason == v1alpha1.ReasonSharedPeer || f.Reason == v1alpha1.ReasonNoHeadroom && ofController == nil) {
		return f
	}
	return ofController
}

func (r *Pod) setControllerError(err error, in cluster.Installation) {
	r.NoControllerFound = errors.As(err, new(cluster.NoControllerError))
	switch {
	case r.StateFromPresence.State == stateGone: // the controllers have forgotten it
	case apierrors.IsForbidden(err):
		r.ControllerError = `to see them, you need "list pods" and "get pods/proxy" in namespace ` + in.Namespace
	default:
		r.ControllerError = err.Error()
	}
}

// fillFromKubeObjects fills in the parts of the report that come from the Kubernetes API. It returns the Presence
// of the pod, or nil.
func (r *Pod) fillFromKubeObjects(s *cluster.PodObjects) *v1alpha1.Presence {
	r.Failovers = slices.Clip(recentFailovers(slices.Clone(s.Failovers)))
	pod := &corev1.Pod{}
	var presence *v1alpha1.Presence
	if s.Pod != nil {
		pod, presence = s.Pod, cluster.PresenceForPod(s.Presences, s.Pod)
		r.Pod = &podState{AcceptingLabelValue: pod.Labels[v1alpha1.AcceptingLabel], ReadinessGateStatus: v1alpha1.GateOf(pod), RemovedFromServices: s.RemovedFromServices, Terminating: pod.DeletionTimestamp != nil}
		if _, ok := pod.Annotations[v1alpha1.PausedAnnotation]; ok {
			r.PausedObjects = append(r.PausedObjects, "pod/"+pod.Name)
		}
		if fo := cluster.ActiveDrainFailover(s); fo != nil {
			r.Pod.DrainFailoverName = fo.Name
		}
	}
	if presence == nil {
		presence = findFormerPresence(s)
	}
	if presence == nil {
		return nil
	}
	r.PresenceName, r.FailoverMode = presence.Namespace+"/"+presence.Name, string(presence.Spec.Servers.Failover.Mode)
	r.DerivedFrom = cluster.DerivedFrom(presence)
	r.StateFromPresence = podStateFromPresence(presence, s.Name)
	if s.Pod == nil && findNotAliveMember(presence, s.Name) == nil {
		r.StateFromPresence = &reportedPodState{State: stateGone, Message: "The pod no longer exists. This is what Rollcall has recorded about it"}
	}
	if isObservedOnly(presence) {
		r.FailoverMode, r.IsObservedOnly = presence.Status.Mode, true
	}
	r.Hangs, r.Stacks = recentHangs(presence, s.Name), findSavedStacks(s.Failovers)
	if _, ok := presence.Annotations[v1alpha1.PausedAnnotation]; ok {
		r.PausedObjects = append(r.PausedObjects, "presence/"+presence.Name)
	}
	if c := cluster.BlockingDivertCondition(presence, pod); c != nil && s.Pod != nil {
		r.DivertBlockedReason = &conditionSummary{Reason: c.Reason, Message: c.Message}
	}
	if c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionBalanced); c != nil && c.Status == metav1.ConditionFalse {
		r.UnbalancedReason = &conditionSummary{Reason: c.Reason, Message: c.Message}
	}
	r.Warnings = PresenceWarnings(presence)
	f := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionFrozen)
	r.IsFreezeStateKnown = f != nil
	if f != nil && f.Status == metav1.ConditionTrue {
		r.FailoverFreeze = &explain.Frozen{Reason: f.Reason, Message: f.Message, Since: f.LastTransitionTime.Time}
	}
	return presence
}

// findFormerPresence returns the Presence that still lists a pod, or has a hang or a Failover of a deleted pod. It
// returns nil if there is none.
func findFormerPresence(s *cluster.PodObjects) *v1alpha1.Presence {
	for i := range s.Presences {
		p := &s.Presences[i]
		hasFailover := slices.ContainsFunc(s.Failovers, func(fo v1alpha1.Failover) bool { return fo.Spec.Presence == p.Name })
		if findNotAliveMember(p, s.Name) != nil || s.Pod == nil && (hasFailover || len(recentHangs(p, s.Name)) > 0) {
			return p
		}
	}
	return nil
}

// isObservedOnly reports whether the controller has seen the mode Automatic, and still only advises.
func isObservedOnly(p *v1alpha1.Presence) bool {
	return p.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic && p.Status.Mode == string(v1alpha1.ModeAdvise) && p.Status.ObservedGeneration == p.Generation
}

// recentFailovers returns all Failovers in progress, plus at most maxFinishedFailovers finished ones. The
// input must be sorted from newest to oldest.
func recentFailovers(all []v1alpha1.Failover) []v1alpha1.Failover {
	finished := 0
	return slices.DeleteFunc(all, func(fo v1alpha1.Failover) bool {
		if cluster.IsFailoverInProgress(&fo) {
			return false
		}
		finished++
		return finished > maxFinishedFailovers
	})
}

func findNotAliveMember(presence *v1alpha1.Presence, pod string) *v1alpha1.MemberStatus {
	for i := range presence.Status.NotAlive {
		if presence.Status.NotAlive[i].Name == pod {
			return &presence.Status.NotAlive[i]
		}
	}
	return nil
}

// podStateFromPresence returns the state of a pod according to the status of its Presence.
func podStateFromPresence(presence *v1alpha1.Presence, pod string) *reportedPodState {
	s := reportedPodState{State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive"}
	conditions := presence.Status.Conditions
	ready := meta.FindStatusCondition(conditions, v1alpha1.ConditionReady)
	acceptedCond := meta.FindStatusCondition(conditions, v1alpha1.ConditionAccepted)
	if m := findNotAliveMember(presence, pod); m != nil {
		s.State, s.Since, s.Message = m.State, m.Since.Time, m.Message
	} else if len(presence.Status.NotAlive) >= v1alpha1.MaxNotAlive {
		s.State, s.Message = "Unknown", fmt.Sprintf("The Presence lists only the first %d servers that aren't alive. This one isn't among them", len(presence.Status.NotAlive))
	}
	switch {
	case acceptedCond != nil && acceptedCond.Status == metav1.ConditionFalse:
		s = reportedPodState{State: "Unknown", Message: "Rollcall doesn't apply Presence " + presence.Name + " (" + acceptedCond.Reason + "): " + acceptedCond.Message}
	case ready == nil:
		s = reportedPodState{State: "Unknown", Message: "Presence " + presence.Name + " has no status yet. A controller writes it within seconds, if one runs"}
	case ready.Status != metav1.ConditionTrue:
		s.StaleReason = "This is the last known state. The controller can't tell the current one (" + ready.Reason + "): " + ready.Message
	}
	return &s
}

// PresenceWarnings returns the problems of a Presence that limit what Rollcall does for its pods, each with
// its fix.
func PresenceWarnings(p *v1alpha1.Presence) (all []conditionSummary) {
	reasons := []string{
		v1alpha1.ReasonStuckConnections, v1alpha1.ReasonUnreadyWithClients, v1alpha1.ReasonCannotFollow, v1alpha1.ReasonExitsTooEarly,
		v1alpha1.ReasonUnmovableConnections,
	}
	for _, c := range p.Status.Conditions {
		if c.Type == v1alpha1.ConditionProbeAccepted && c.Status == metav1.ConditionFalse || slices.Contains(reasons, c.Reason) || presence.IsPartlyDiverted(c.Reason) {
			all = append(all, conditionSummary{Reason: c.Reason, Message: problem.OfCondition(&p.Status, &c).Message()})
		}
	}
	if reason := cluster.ReasonWithoutCondition(p); reason != "" {
		all = append(all, conditionSummary{Reason: reason, Message: problem.OfReason(&p.Status, reason).Message()})
	}
	return all
}
