package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
)

// maxFinishedFailovers limits how many finished Failovers a report lists.
const maxFinishedFailovers = 3

func (p *plugin) whyCommand() *cobra.Command {
	var o outputOptions
	cmd := &cobra.Command{
		Use:   "why SERVER",
		Short: "Explain the state of a server, and what Rollcall does about it",
		Long: `Print the state of a server, the reports of its observers, what would change the
state, whether Rollcall moves the server's clients, and the server's Failovers.

The state is in the status of the server's Presence. The reports come from a
controller, through the API server (you need the permission "get pods/proxy" in
Rollcall's namespace) or from --controller. Without a controller, the plugin prints
what the Kubernetes API says.`,
		Example: `  kubectl presence why server-2 -n im
  kubectl presence why im/server-2 -o yaml`,
		Args: exactlyOneArg("server"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := p.explainServer(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if o.format != "" {
				return o.print(p.stdout, r)
			}
			fmt.Fprint(p.stdout, r.formatText(p.now()))
			return nil
		},
	}
	o.addFlag(cmd)
	return cmd
}

// serverReport is the output of kubectl presence why.
type serverReport struct {
	// Server is "namespace/pod", Presence is "namespace/name", and Mode is servers.failover.mode.
	Server   string `json:"server"`
	Presence string `json:"presence,omitempty"`
	Mode     string `json:"mode,omitempty"`
	// Status is the server's state according to the status of its Presence. It is nil if that couldn't be
	// read.
	Status *statusVerdict `json:"status,omitempty"`
	// Frozen is the reason why failover is stopped. If it is nil and FrozenKnown is true, failover isn't
	// stopped.
	Frozen      *explain.Frozen `json:"frozen,omitempty"`
	FrozenKnown bool            `json:"frozenKnown"`
	// DivertBlocked is set if Rollcall can't move clients off this server. It comes from the condition
	// Diverted.
	DivertBlocked *conditionSummary `json:"stuck,omitempty"`
	// Unbalanced is set if servers.rebalance is on and a server has more than its share of connections. It
	// comes from the condition Balanced, and includes what Rollcall does about the imbalance.
	Unbalanced *conditionSummary `json:"unbalanced,omitempty"`
	// PausedObjects lists the objects with the annotation rollcall.dev/paused.
	PausedObjects []string `json:"exempt,omitempty"`
	// Pod is nil if the pod doesn't exist or couldn't be read.
	Pod *podState `json:"pod,omitempty"`
	// Judgement is a controller's response. If it is nil, ControllerError has the reason.
	Judgement         *explain.Judgement `json:"judgement,omitempty"`
	ControllerError   string             `json:"unasked,omitempty"`
	hasControllerFlag bool               // --controller is set, so the response may not be the leader's
	// NoController is true if no controller pod exists.
	NoController bool `json:"unled,omitempty"`
	// APIError is the reason why the Kubernetes API couldn't be read. It is empty on success.
	APIError  string              `json:"unread,omitempty"`
	Failovers []v1alpha1.Failover `json:"failovers"`
}

type statusVerdict struct {
	State string `json:"state"`
	// Since is zero if the status doesn't say when the state began.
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
	AcceptingLabel string `json:"accepting,omitempty"`
	// ReadinessGate is the status of the pod condition rollcall.dev/accepting. Empty: the pod doesn't have
	// it.
	ReadinessGate corev1.ConditionStatus `json:"gate,omitempty"`
	Terminating   bool                   `json:"terminating,omitempty"`
	// RemovedFromServices are the Services that Rollcall has taken the pod out of, in their EndpointSlices.
	RemovedFromServices []string `json:"outOf,omitempty"`
	// DrainFailover is the name of the Failover of a drain that took the pod out of service.
	DrainFailover string `json:"drained,omitempty"`
}

func (p *plugin) explainServer(ctx context.Context, arg string) (*serverReport, error) {
	c, err := p.newClusterClient()
	if err != nil {
		return nil, err
	}
	key, err := c.parseServerArg(p, arg)
	if err != nil {
		return nil, err
	}
	return p.buildServerReport(ctx, c, key)
}

// buildServerReport collects the report for a server. It switches the plugin to the installation that watches
// the server.
func (p *plugin) buildServerReport(ctx context.Context, c *clusterClient, key client.ObjectKey) (*serverReport, error) {
	r := &serverReport{Server: key.String(), hasControllerFlag: p.controllerURL != ""}
	s, apiErr := c.readServerObjects(ctx, key)
	if apiErr != nil {
		r.APIError = apiErr.Error()
		if p.controllerURL == "" {
			return nil, fmt.Errorf("%w. To ask a controller without it, set --controller", apiErr)
		}
	} else if presence := r.fillFromObjects(s); presence != nil {
		p.useInstallationOf(presence)
	} else {
		return nil, c.unknownServerError(ctx, s)
	}
	j, err := p.fetchJudgement(ctx, c, key)
	if err != nil {
		if apiErr != nil {
			return nil, commandErrorf("neither the Kubernetes API nor a controller answers: %s. %w", apiErr, err)
		}
		r.ControllerError, r.NoController = err.Error(), errors.As(err, new(noControllerError))
		return r, nil
	}
	r.Judgement, r.Presence, r.Mode, r.Frozen, r.FrozenKnown = j, j.Presence, j.Mode, j.Frozen, true
	return r, nil
}

// fillFromObjects fills in the parts of the report that come from the Kubernetes API. It returns the Presence
// of the server, or nil.
func (r *serverReport) fillFromObjects(s *serverObjects) *v1alpha1.Presence {
	r.Failovers = slices.Clip(recentFailovers(slices.Clone(s.failovers)))
	pod := &corev1.Pod{}
	var presence *v1alpha1.Presence
	if s.pod != nil {
		pod, presence = s.pod, presenceForPod(s.presences, s.pod)
		r.Pod = &podState{AcceptingLabel: pod.Labels[v1alpha1.AcceptingLabel], ReadinessGate: v1alpha1.GateOf(pod), RemovedFromServices: s.removedFromServices, Terminating: pod.DeletionTimestamp != nil}
		if _, ok := pod.Annotations[v1alpha1.PausedAnnotation]; ok {
			r.PausedObjects = append(r.PausedObjects, "pod/"+pod.Name)
		}
		if fo := activeDrain(s); fo != nil {
			r.Pod.DrainFailover = fo.Name
		}
	}
	for i := range s.presences { // the status of a Presence can still list a deleted pod
		if presence == nil && findNotAliveMember(&s.presences[i], s.Name) != nil {
			presence = &s.presences[i]
		}
	}
	if presence == nil {
		return nil
	}
	r.Presence, r.Mode = presence.Namespace+"/"+presence.Name, string(presence.Spec.Servers.Failover.Mode)
	r.Status = verdictFromStatus(presence, s.Name)
	if _, ok := presence.Annotations[v1alpha1.PausedAnnotation]; ok {
		r.PausedObjects = append(r.PausedObjects, "presence/"+presence.Name)
	}
	if c := blockingDivertCondition(presence, pod); c != nil && s.pod != nil {
		r.DivertBlocked = &conditionSummary{Reason: c.Reason, Message: c.Message}
	}
	if c := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionBalanced); c != nil && c.Status == metav1.ConditionFalse {
		r.Unbalanced = &conditionSummary{Reason: c.Reason, Message: c.Message}
	}
	f := meta.FindStatusCondition(presence.Status.Conditions, v1alpha1.ConditionFrozen)
	r.FrozenKnown = f != nil
	if f != nil && f.Status == metav1.ConditionTrue {
		r.Frozen = &explain.Frozen{Reason: f.Reason, Message: f.Message, Since: f.LastTransitionTime.Time}
	}
	return presence
}

// recentFailovers keeps the Failovers in progress and the newest maxFinishedFailovers finished ones. The list
// must start with the newest.
func recentFailovers(all []v1alpha1.Failover) []v1alpha1.Failover {
	finished := 0
	return slices.DeleteFunc(all, func(fo v1alpha1.Failover) bool {
		if isInProgress(&fo) {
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

// verdictFromStatus returns the state of a server according to the status of its Presence.
func verdictFromStatus(presence *v1alpha1.Presence, pod string) *statusVerdict {
	s := statusVerdict{State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive"}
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
		s = statusVerdict{State: "Unknown", Message: "Rollcall doesn't apply Presence " + presence.Name + " (" + acceptedCond.Reason + "): " + acceptedCond.Message}
	case ready == nil:
		s = statusVerdict{State: "Unknown", Message: "Presence " + presence.Name + " has no status yet. A controller writes it within seconds, if one runs"}
	case ready.Status != metav1.ConditionTrue:
		s.StaleReason = "This is the last known state. The controller can't tell the current one (" + ready.Reason + "): " + ready.Message
	}
	return &s
}
