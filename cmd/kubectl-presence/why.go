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

// finishedShown is how many Failovers are shown that have ended.
const finishedShown = 3

func (p *plugin) whyCommand() *cobra.Command {
	var o output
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
		Args: one("server"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := p.why(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if o.format != "" {
				return o.print(p.out, r)
			}
			fmt.Fprint(p.out, r.text(p.now()))
			return nil
		},
	}
	o.flag(cmd)
	return cmd
}

// report is what the command why prints.
type report struct {
	// Server is "namespace/pod", Presence is "namespace/name", and Mode is servers.failover.mode.
	Server   string `json:"server"`
	Presence string `json:"presence,omitempty"`
	Mode     string `json:"mode,omitempty"`
	// Status is the state in the status of the Presence. Nil: it couldn't be read.
	Status *statusVerdict `json:"status,omitempty"`
	// Frozen says why failover is stopped. If it is nil and FrozenKnown is true, failover isn't
	// stopped.
	Frozen      *explain.Frozen `json:"frozen,omitempty"`
	FrozenKnown bool            `json:"frozenKnown"`
	// Stuck says why Rollcall can't move clients off this server, from the condition Diverted. Nil:
	// it can.
	Stuck *obstruction `json:"stuck,omitempty"`
	// Unbalanced says that a server has more than its share of connections, and what Rollcall does
	// about it, from the condition Balanced. Nil: none has, or servers.rebalance is off.
	Unbalanced *obstruction `json:"unbalanced,omitempty"`
	// Exempt lists the objects with the annotation rollcall.dev/paused.
	Exempt []string `json:"exempt,omitempty"`
	// Pod is nil if the pod doesn't exist or couldn't be read.
	Pod *podState `json:"pod,omitempty"`
	// Judgement is the answer of a controller. If it is nil, Unasked says why.
	Judgement *explain.Judgement `json:"judgement,omitempty"`
	Unasked   string             `json:"unasked,omitempty"`
	chosen    bool               // the user has set --controller, so the answer needn't come from the leader
	// Unled is true if there is no controller.
	Unled bool `json:"unled,omitempty"`
	// Unread says why the Kubernetes API couldn't be read. Empty: it was read.
	Unread    string              `json:"unread,omitempty"`
	Failovers []v1alpha1.Failover `json:"failovers"`
}

type statusVerdict struct {
	State string `json:"state"`
	// Since is zero if the status doesn't say when the state began.
	Since   time.Time `json:"since,omitzero"`
	Message string    `json:"message"`
	// Stale says why the status may be out of date. Empty: it is current.
	Stale string `json:"stale,omitempty"`
}

type obstruction struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

type podState struct {
	Accepting string `json:"accepting,omitempty"`
	// Gate is the status of the pod condition rollcall.dev/accepting. Empty: the pod doesn't have
	// it.
	Gate        corev1.ConditionStatus `json:"gate,omitempty"`
	Terminating bool                   `json:"terminating,omitempty"`
	// OutOf are the Services that Rollcall has taken the pod out of, in their EndpointSlices.
	OutOf []string `json:"outOf,omitempty"`
	// Drained is the name of the Failover of a drain that took the pod out of service.
	Drained string `json:"drained,omitempty"`
}

func (p *plugin) why(ctx context.Context, arg string) (*report, error) {
	c, err := p.connect()
	if err != nil {
		return nil, err
	}
	key, err := c.server(p, arg)
	if err != nil {
		return nil, err
	}
	return p.report(ctx, c, key)
}

// report explains a server. If another installation watches it, the plugin turns to that one.
func (p *plugin) report(ctx context.Context, c *cluster, key client.ObjectKey) (*report, error) {
	r := &report{Server: key.String(), chosen: p.controller != ""}
	s, unread := c.subject(ctx, key)
	if unread != nil {
		r.Unread = unread.Error()
		if p.controller == "" {
			return nil, fmt.Errorf("%w. To ask a controller without it, set --controller", unread)
		}
	} else if of := r.read(s); of != nil {
		p.turnTo(of)
	} else {
		return nil, c.unknown(ctx, s)
	}
	j, err := p.judgement(ctx, c, key)
	if err != nil {
		if unread != nil {
			return nil, fail("neither the Kubernetes API nor a controller answers: %s. %w", unread, err)
		}
		r.Unasked, r.Unled = err.Error(), errors.As(err, new(errNoController))
		return r, nil
	}
	r.Judgement, r.Presence, r.Mode, r.Frozen, r.FrozenKnown = j, j.Presence, j.Mode, j.Frozen, true
	return r, nil
}

// read fills in what the Kubernetes API says. It returns the Presence of the server, or nil.
func (r *report) read(s *subject) *v1alpha1.Presence {
	r.Failovers = slices.Clip(recent(slices.Clone(s.failovers)))
	pod := &corev1.Pod{}
	var of *v1alpha1.Presence
	if s.pod != nil {
		pod, of = s.pod, responsible(s.presences, s.pod)
		r.Pod = &podState{Accepting: pod.Labels[v1alpha1.AcceptingLabel], Gate: v1alpha1.GateOf(pod), OutOf: s.outOf, Terminating: pod.DeletionTimestamp != nil}
		if _, ok := pod.Annotations[v1alpha1.PausedAnnotation]; ok {
			r.Exempt = append(r.Exempt, "pod/"+pod.Name)
		}
		if fo := drainOf(s); fo != nil {
			r.Pod.Drained = fo.Name
		}
	}
	for i := range s.presences { // the status can still list a pod that is gone
		if of == nil && member(&s.presences[i], s.Name) != nil {
			of = &s.presences[i]
		}
	}
	if of == nil {
		return nil
	}
	r.Presence, r.Mode = of.Namespace+"/"+of.Name, string(of.Spec.Servers.Failover.Mode)
	r.Status = statusOf(of, s.Name)
	if _, ok := of.Annotations[v1alpha1.PausedAnnotation]; ok {
		r.Exempt = append(r.Exempt, "presence/"+of.Name)
	}
	if c := stuck(of, pod); c != nil && s.pod != nil {
		r.Stuck = &obstruction{Reason: c.Reason, Message: c.Message}
	}
	if c := meta.FindStatusCondition(of.Status.Conditions, v1alpha1.ConditionBalanced); c != nil && c.Status == metav1.ConditionFalse {
		r.Unbalanced = &obstruction{Reason: c.Reason, Message: c.Message}
	}
	f := meta.FindStatusCondition(of.Status.Conditions, v1alpha1.ConditionFrozen)
	r.FrozenKnown = f != nil
	if f != nil && f.Status == metav1.ConditionTrue {
		r.Frozen = &explain.Frozen{Reason: f.Reason, Message: f.Message, Since: f.LastTransitionTime.Time}
	}
	return of
}

// recent removes Failovers that ended long ago. The list must start with the newest.
func recent(all []v1alpha1.Failover) []v1alpha1.Failover {
	over := 0
	return slices.DeleteFunc(all, func(fo v1alpha1.Failover) bool {
		if open(&fo) {
			return false
		}
		over++
		return over > finishedShown
	})
}

func member(of *v1alpha1.Presence, pod string) *v1alpha1.MemberStatus {
	for i := range of.Status.NotAlive {
		if of.Status.NotAlive[i].Name == pod {
			return &of.Status.NotAlive[i]
		}
	}
	return nil
}

// statusOf returns what the status of a Presence says about a server.
func statusOf(of *v1alpha1.Presence, pod string) *statusVerdict {
	s := statusVerdict{State: "Alive", Message: "The Presence doesn't list it among the servers that aren't alive"}
	conditions := of.Status.Conditions
	ready := meta.FindStatusCondition(conditions, v1alpha1.ConditionReady)
	refused := meta.FindStatusCondition(conditions, v1alpha1.ConditionAccepted)
	if m := member(of, pod); m != nil {
		s.State, s.Since, s.Message = m.State, m.Since.Time, m.Message
	} else if len(of.Status.NotAlive) >= v1alpha1.MaxNotAlive {
		s.State, s.Message = "Unknown", fmt.Sprintf("The Presence lists only the first %d servers that aren't alive. This one isn't among them", len(of.Status.NotAlive))
	}
	switch {
	case refused != nil && refused.Status == metav1.ConditionFalse:
		s = statusVerdict{State: "Unknown", Message: "Rollcall doesn't apply Presence " + of.Name + " (" + refused.Reason + "): " + refused.Message}
	case ready == nil:
		s = statusVerdict{State: "Unknown", Message: "Presence " + of.Name + " has no status yet. A controller writes it within seconds, if one runs"}
	case ready.Status != metav1.ConditionTrue:
		s.Stale = "This is the last known state. The controller can't tell the current one (" + ready.Reason + "): " + ready.Message
	}
	return &s
}
