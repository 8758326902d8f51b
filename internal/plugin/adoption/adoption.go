// Package adoption plans how to make a Service select the label rollcall.dev/accepting, and how to
// undo that. It only computes: objects go in, changes and messages come out. The caller applies the
// changes, and waits between them.
//
// A Service that selects a label has no endpoints if its pods don't have the label. The plan
// therefore changes the pods first, then the pod templates, and then the Service. To undo it, the
// order is reversed.
package adoption

import (
	"errors"
	"fmt"
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	key = v1alpha1.AcceptingLabel
	on  = "true"
	off = "false"
)

// State contains the objects that a plan depends on. All are in one namespace.
type State struct {
	Service corev1.Service
	// Services are all Services of the namespace.
	Services []corev1.Service
	// Pods must include all pods that Selector selects.
	Pods []corev1.Pod
	// The workloads must include those of the Pods, all ReplicaSets of their Deployments and
	// Rollouts, and the Deployments that Rollouts refer to.
	Deployments  []appsv1.Deployment
	ReplicaSets  []appsv1.ReplicaSet
	StatefulSets []appsv1.StatefulSet
	DaemonSets   []appsv1.DaemonSet
	// Rollouts are Argo Rollouts (RolloutKind).
	Rollouts []unstructured.Unstructured
	// Bindings are the other workloads of the Pods, by UID.
	Bindings map[types.UID]Binding
	// Budgets and Policies are all PodDisruptionBudgets and NetworkPolicies of the namespace. They can
	// select the label, too.
	Budgets  []policyv1.PodDisruptionBudget
	Policies []networkingv1.NetworkPolicy
	// Presences are all Presences of the namespace, the oldest first. They say how Rollcall takes pods
	// out of service.
	Presences []v1alpha1.Presence
}

// Options are the flags of kubectl presence adopt.
type Options struct {
	// Undo removes the label.
	Undo bool
	// Restart allows changes that make Kubernetes restart the pods.
	Restart bool
	// DropPodNames allows a headless Service to select the label although it gives its pods DNS
	// names. The name of a pod doesn't resolve while the pod is out of service.
	DropPodNames bool
	// ReplaceLivenessProbe lets Rollcall restart hung pods in place of their liveness probe. This
	// restarts all pods once. Undo restores the probe. If both options are set, Undo leaves the label
	// in place.
	ReplaceLivenessProbe bool
}

// Plan contains the steps in their order. It is empty if there is nothing to do.
type Plan struct {
	Steps []Step
	// Notes are messages for the user.
	Notes []string
}

// Step contains changes that must all be made before the next step. Their order doesn't matter.
type Step struct {
	// Title describes the step to the user.
	Title   string
	Changes []Change
	// Await is what the caller must wait for before the next step.
	Await Await
	// Last marks a change that does harm if the steps before had no effect. For example, the Service
	// would lose the endpoints that lack the label. Make a new plan before this step, and check it with
	// Remaining.
	Last bool
}

// New returns a plan. The error explains why there is none, and what the user can do.
func New(s State, o Options) (Plan, error) {
	p := planner{State: s, Options: o, want: on}
	if o.Undo {
		p.want = ""
	}
	if err := p.plan(); err != nil {
		return Plan{}, err
	}
	return p.out, nil
}

// Selector returns the selector of a Service without the label.
func Selector(s *corev1.Service) map[string]string {
	rest := maps.Clone(s.Spec.Selector)
	delete(rest, key)
	return rest
}

type planner struct {
	State
	Options
	// want is the value that the label must get. Empty: the label must be removed.
	want string
	// live are the running pods that the Service selects, with or without the label.
	live []*corev1.Pod
	// listed are the workloads in the State, by UID.
	listed map[types.UID]workload
	out    Plan
}

func (p *planner) plan() error {
	if err := p.selectable(); err != nil {
		return err
	}
	p.choose()
	if p.Undo && !p.ReplaceLivenessProbe {
		if err := p.undo(); err != nil {
			return err
		}
	}
	if p.Undo {
		return p.restoreProbes()
	}
	if err := p.adopt(); err != nil || !p.ReplaceLivenessProbe {
		return err
	}
	return p.replaceProbes()
}

// choose finds the workloads and the running pods.
func (p *planner) choose() {
	p.listed = p.byUID()
	s := labels.SelectorFromSet(Selector(&p.Service))
	for i := range p.Pods {
		pod := &p.Pods[i]
		ended := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if s.Matches(labels.Set(pod.Labels)) && pod.DeletionTimestamp == nil && !ended {
			p.live = append(p.live, pod)
		}
	}
}

// selectable returns an error if the Service can't select the label.
func (p *planner) selectable() error {
	s := &p.Service
	value, has := s.Spec.Selector[key]
	switch {
	case s.Spec.Type == corev1.ServiceTypeExternalName:
		return fmt.Errorf("service/%s is an alias for %s and selects no pods: adopt the Service that selects the pods", s.Name, s.Spec.ExternalName)
	case len(s.Spec.Selector) == 0:
		return fmt.Errorf("service/%s has no spec.selector, so something else manages its endpoints: add a selector, or adopt another Service", s.Name)
	case len(Selector(s)) == 0:
		return fmt.Errorf("service/%s selects only the label %s: add another label of its pods to spec.selector", s.Name, key)
	case has && value != on:
		return fmt.Errorf("service/%s selects %s: %q, but the value must be %q: kubectl edit service %s -n %s", s.Name, key, value, on, s.Name, s.Namespace)
	}
	return nil
}

func (p *planner) following() bool { return p.Service.Spec.Selector[key] == on }

func (p *planner) adopt() error {
	if len(p.live) == 0 {
		return fmt.Errorf("service/%s selects no running pod: start its pods, and run this command again", p.Service.Name)
	}
	if gated, err := p.gated(); gated || err != nil {
		return err
	}
	if err := p.attached(); err != nil {
		return err
	}
	if err := p.named(); err != nil {
		return err
	}
	if err := p.reachable(); err != nil {
		return err
	}
	var pods []Change
	for _, pod := range p.live {
		switch value, has := pod.Labels[key]; {
		case !has:
			pods = append(pods, labelled(pod, p.want))
		case value == off:
			p.note("Pod %s is out of service (%s: %q). It keeps this value, and the Service won't route to it until the value changes.", pod.Name, key, off)
		case value != on:
			return fmt.Errorf("pod/%s has the label %s: %q, and service/%s wouldn't route to it. Remove the label, and run this command again: kubectl label pod %s -n %s %s-",
				pod.Name, key, value, p.Service.Name, pod.Name, pod.Namespace, key)
		}
	}
	title := "Label the pods. The Service still routes to all of them."
	if p.following() {
		title = "Label the pods. The Service doesn't route to them without the label."
	}
	p.step(title, Nothing, pods)
	if err := p.workloads(); err != nil {
		if !p.following() || len(pods) == 0 {
			return err
		}
		// Some pods get no clients now, so label them before their template is changed.
		p.note("Only the running pods are changed. Pods created later lack the label, and the Service won't route to them: %s", err)
	}
	if !p.following() {
		p.step("Change the Service. All of its pods have the label by now.", Nothing, []Change{p.selecting(on)})
		p.out.Steps[len(p.out.Steps)-1].Last = true
	}
	p.beside()
	p.dependents()
	return nil
}

// reachable returns an error if the Service would lose all endpoints.
func (p *planner) reachable() error {
	if p.following() {
		return nil
	}
	before, after, in := 0, 0, 0
	for _, pod := range p.live {
		out := pod.Labels[key] == off
		if !out {
			in++
		}
		if ready(pod) {
			before++
			if !out {
				after++
			}
		}
	}
	if in == 0 || before > 0 && after == 0 {
		return fmt.Errorf("service/%s would have no endpoints, because all its ready pods are out of service (%s: %q). Wait until their Failovers have ended (kubectl get failovers -n %s), and run this command again",
			p.Service.Name, key, off, p.Service.Namespace)
	}
	return nil
}

func (p *planner) undo() error {
	if len(p.live) == 0 {
		p.note("Service %s selects no running pod, so its workload isn't known. Run this command again when it has pods.", p.Service.Name)
	}
	if p.following() {
		for _, pod := range p.live {
			if pod.Labels[key] == off {
				return fmt.Errorf("pod/%s is out of service (%s: %q), and service/%s would route clients to it again. Wait until its Failover has ended, or delete the Failover or the pod: kubectl get failovers -n %s",
					pod.Name, key, off, p.Service.Name, pod.Namespace)
			}
		}
		p.step("Change the Service. It routes to the same pods as before.", Spread, []Change{p.selecting("")})
	}
	for _, s := range p.others() {
		if s.Spec.Selector[key] == on {
			p.note("Service %s selects the label on these pods, so pods and templates keep it.", s.Name)
			return nil
		}
	}
	for _, pod := range p.live {
		if o := p.bound(pod); o != nil {
			p.note("%s selects its pods by the label %s, so pods and templates keep it.", o.object, key)
			return nil
		}
		if r := p.rolloutOf(pod); r != nil {
			p.note("Pods and pod templates of Rollout %s keep the label, because removing it would restart the pods. Remove it with your next deployment.", r.GetName())
			return nil
		}
	}
	if err := p.workloads(); err != nil {
		return err
	}
	var pods []Change
	for _, pod := range p.live {
		switch value, has := pod.Labels[key]; {
		case value == on:
			pods = append(pods, labelled(pod, ""))
		case has:
			p.note("Pod %s has the label %s: %q and keeps it.", pod.Name, key, value)
		}
	}
	p.step("Remove the label from the pods. No Service selects it any more.", Nothing, pods)
	return nil
}

// step adds a step if there are changes.
func (p *planner) step(title string, await Await, changes []Change) {
	if len(changes) > 0 {
		p.out.Steps = append(p.out.Steps, Step{Title: title, Changes: changes, Await: await})
	}
}

func (p *planner) note(format string, args ...any) {
	p.out.Notes = append(p.out.Notes, fmt.Sprintf(format, args...))
}

func (p *planner) selecting(value string) Change {
	s := &p.Service
	return Change{
		Object: Object{Kind: corev1.SchemeGroupVersion.WithKind("Service"), Name: s.Name, UID: s.UID},
		Edits:  []Edit{{Path: []string{"spec", "selector", key}, From: some(s.Spec.Selector[key]), To: some(value)}},
	}
}

func labelled(pod *corev1.Pod, value string) Change {
	return Change{
		Object: Object{Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Name: pod.Name, UID: pod.UID},
		Edits:  []Edit{{Path: []string{"metadata", "labels", key}, From: some(pod.Labels[key]), To: some(value)}},
	}
}

// some returns the value of a field in an Edit: nil if the field is empty.
func some(value string) any {
	if value == "" {
		return nil
	}
	return value
}

func ready(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// owned reports whether the controller of an object has that UID.
func owned(o metav1.Object, by types.UID) bool {
	c := metav1.GetControllerOf(o)
	return c != nil && c.UID == by
}

// Remaining returns nil if only the last step is left. Otherwise the error says what has changed
// since the plan was made.
func (p Plan) Remaining() error {
	if len(p.Steps) == 0 || p.Steps[0].Last {
		return nil
	}
	names := make([]string, 0, len(p.Steps[0].Changes))
	for _, c := range p.Steps[0].Changes {
		names = append(names, c.Object.String())
	}
	return errors.New(strings.Join(names, ", ") + " started or changed in the meantime, and lacks the label")
}

// Labels reports whether a plan adds or removes the label.
func (p Plan) Labels() bool {
	for _, s := range p.Steps {
		for _, c := range s.Changes {
			for _, e := range c.Edits {
				if last := e.Path[len(e.Path)-1]; last == key || last == HeldLabel {
					return true
				}
			}
		}
	}
	return false
}

// Held returns the Deployment that may still be paused after a step has failed, or "".
func (p Plan) Held(failed int) string {
	for i, s := range p.Steps {
		for _, c := range s.Changes {
			for _, e := range c.Edits {
				switch {
				case e.Path[len(e.Path)-1] != HeldLabel:
				case e.To == on && i > failed:
					return ""
				case e.To == nil && i >= failed:
					return c.Object.String()
				}
			}
		}
	}
	return ""
}
