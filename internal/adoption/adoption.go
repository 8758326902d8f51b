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
	acceptingLabelKey = v1alpha1.AcceptingLabel
	labelValueTrue    = "true"
	labelValueFalse   = "false"
)

// State is a snapshot of the Kubernetes objects from which a Plan is computed. All of them are in the
// Service's namespace.
type State struct {
	Service corev1.Service
	// NamespaceServices are all Services of the namespace.
	NamespaceServices []corev1.Service
	// Pods must include every pod that the Service would select if its selector didn't contain the label
	// rollcall.dev/accepting.
	Pods []corev1.Pod
	// Deployments and the other workload lists must include each owner of the Pods. They must also include
	// every ReplicaSet of an owning Deployment or Rollout, and any Deployment that such a Rollout refers to.
	Deployments  []appsv1.Deployment
	ReplicaSets  []appsv1.ReplicaSet
	StatefulSets []appsv1.StatefulSet
	DaemonSets   []appsv1.DaemonSet
	// Rollouts are Argo Rollouts (RolloutKind).
	Rollouts []unstructured.Unstructured
	// OtherWorkloadSelectors holds the selectors of pod owners whose kind has no list in State, such as
	// custom resources. The key is the owner's UID.
	OtherWorkloadSelectors map[types.UID]WorkloadSelector
	// DisruptionBudgets and NetworkPolicies are all objects of these kinds in the namespace. Their selectors
	// can use the accepting label, too.
	DisruptionBudgets []policyv1.PodDisruptionBudget
	NetworkPolicies   []networkingv1.NetworkPolicy
	// Presences are all Presences of the namespace, the oldest first. They determine how Rollcall takes pods
	// out of service.
	Presences []v1alpha1.Presence
}

// Options are the flags of kubectl presence adopt.
type Options struct {
	// Undo reverses an adoption by removing the label rollcall.dev/accepting from the Service, the pod
	// templates and the pods.
	Undo bool
	// AllowRestart allows changes that make Kubernetes restart the pods.
	AllowRestart bool
	// AllowLosingPodDNSNames allows changing a headless Service that gives its pods DNS names. After the
	// change, a pod's DNS name doesn't resolve while the pod is out of service.
	AllowLosingPodDNSNames bool
	// ReplaceLivenessProbe removes the pods' liveness probe, and lets Rollcall restart hung pods instead. The
	// change restarts all pods once. Together with Undo, it restores the probe and leaves the accepting label
	// in place.
	ReplaceLivenessProbe bool
}

// Plan is the ordered list of steps of an adoption. It has no steps if there is nothing to do.
type Plan struct {
	Steps []Step
	// Notes are messages for the user.
	Notes []string
}

// Step contains changes that must all be made before the next step. Their order doesn't matter.
type Step struct {
	// Title describes the step to the user.
	Title   string
	Changes []ObjectChange
	// WaitFor is the condition that the caller must wait for before the next step.
	WaitFor WaitCondition
	// NeedsPrerequisiteCheck marks a step that is only safe if the earlier steps took effect. For example,
	// changing the Service's selector would drop all pods that still lack the label. Before such a step, the
	// caller must compute a new Plan and call its CheckPrerequisites method.
	NeedsPrerequisiteCheck bool
}

// NewPlan computes the steps that make a Service select the label rollcall.dev/accepting, or that undo this.
// If that is impossible, the error explains why and what the user can do.
func NewPlan(s State, o Options) (Plan, error) {
	p := planner{State: s, Options: o, desiredLabelValue: labelValueTrue}
	if o.Undo {
		p.desiredLabelValue = ""
	}
	if err := p.buildPlan(); err != nil {
		return Plan{}, err
	}
	return p.plan, nil
}

// SelectorWithoutAcceptingLabel returns the selector of a Service without the accepting label.
func SelectorWithoutAcceptingLabel(s *corev1.Service) map[string]string {
	selector := maps.Clone(s.Spec.Selector)
	delete(selector, acceptingLabelKey)
	return selector
}

type planner struct {
	State
	Options
	// desiredLabelValue is the value to set for the label rollcall.dev/accepting. It is empty if the label
	// must be removed.
	desiredLabelValue string
	// livePods are the running pods that the Service selects, with or without the accepting label.
	livePods       []*corev1.Pod
	workloadsByUID map[types.UID]workload
	plan           Plan
}

func (p *planner) buildPlan() error {
	if err := p.validateService(); err != nil {
		return err
	}
	p.collectObjects()
	if p.Undo && !p.ReplaceLivenessProbe {
		if err := p.planUndo(); err != nil {
			return err
		}
	}
	if p.Undo {
		return p.planLivenessProbeRestore()
	}
	if err := p.planAdoption(); err != nil || !p.ReplaceLivenessProbe {
		return err
	}
	return p.planLivenessProbeRemoval()
}

// collectObjects indexes the workloads by UID, and finds the running pods of the Service.
func (p *planner) collectObjects() {
	p.workloadsByUID = p.indexWorkloads()
	s := labels.SelectorFromSet(SelectorWithoutAcceptingLabel(&p.Service))
	for i := range p.Pods {
		pod := &p.Pods[i]
		ended := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if s.Matches(labels.Set(pod.Labels)) && pod.DeletionTimestamp == nil && !ended {
			p.livePods = append(p.livePods, pod)
		}
	}
}

// validateService returns an error if the Service can't select the accepting label.
func (p *planner) validateService() error {
	s := &p.Service
	value, has := s.Spec.Selector[acceptingLabelKey]
	switch {
	case s.Spec.Type == corev1.ServiceTypeExternalName:
		return fmt.Errorf("service/%s is an alias for %s and selects no pods: adopt the Service that selects the pods", s.Name, s.Spec.ExternalName)
	case len(s.Spec.Selector) == 0:
		return fmt.Errorf("service/%s has no spec.selector, so something else manages its endpoints: add a selector, or adopt another Service", s.Name)
	case len(SelectorWithoutAcceptingLabel(s)) == 0:
		return fmt.Errorf("service/%s selects only the label %s: add another label of its pods to spec.selector", s.Name, acceptingLabelKey)
	case has && value != labelValueTrue:
		return fmt.Errorf("service/%s selects %s: %q, but the value must be %q: kubectl edit service %s -n %s",
			s.Name, acceptingLabelKey, value, labelValueTrue, s.Name, s.Namespace)
	}
	return nil
}

func (p *planner) serviceSelectsAcceptingLabel() bool {
	return p.Service.Spec.Selector[acceptingLabelKey] == labelValueTrue
}

func (p *planner) planAdoption() error {
	if len(p.livePods) == 0 {
		return fmt.Errorf("service/%s selects no running pod: start its pods, and run this command again", p.Service.Name)
	}
	if diverts, err := p.canFailOverWithoutLabel(); diverts || err != nil {
		return err
	}
	if err := p.checkOwnerSelectors(); err != nil {
		return err
	}
	if err := p.checkPodDNSNames(); err != nil {
		return err
	}
	if err := p.checkEndpointsRemain(); err != nil {
		return err
	}
	var podChanges []ObjectChange
	for _, pod := range p.livePods {
		switch value, has := pod.Labels[acceptingLabelKey]; {
		case !has:
			podChanges = append(podChanges, podLabelChange(pod, p.desiredLabelValue))
		case value == labelValueFalse:
			p.addNote("Pod %s is out of service (%s: %q). It keeps this value, and the Service won't route to it until the value changes.",
				pod.Name, acceptingLabelKey, labelValueFalse)
		case value != labelValueTrue:
			return fmt.Errorf("pod/%s has the label %s: %q, and service/%s wouldn't route to it. Remove the label, and run this command again: "+
				"kubectl label pod %s -n %s %s-",
				pod.Name, acceptingLabelKey, value, p.Service.Name, pod.Name, pod.Namespace, acceptingLabelKey)
		}
	}
	title := "Label the pods. The Service still routes to all of them."
	if p.serviceSelectsAcceptingLabel() {
		title = "Label the pods. The Service doesn't route to them without the label."
	}
	p.addStep(title, NoWait, podChanges)
	if err := p.planWorkloads(); err != nil {
		if !p.serviceSelectsAcceptingLabel() || len(podChanges) == 0 {
			return err
		}
		// The Service already selects the accepting label, so pods without it get no clients. Label them even
		// though their template can't be changed.
		p.addNote("Only the running pods are changed. Pods created later lack the label, and the Service won't route to them: %s", err)
	}
	if !p.serviceSelectsAcceptingLabel() {
		p.addStep("Change the Service. All of its pods have the label by now.", NoWait, []ObjectChange{p.serviceSelectorChange(labelValueTrue)})
		p.plan.Steps[len(p.plan.Steps)-1].NeedsPrerequisiteCheck = true
	}
	p.warnAboutOtherServices()
	p.warnAboutLabelSelectors()
	return nil
}

// checkEndpointsRemain returns an error if the Service would lose all endpoints.
func (p *planner) checkEndpointsRemain() error {
	if p.serviceSelectsAcceptingLabel() {
		return nil
	}
	readyBefore, readyAfter, inService := 0, 0, 0
	for _, pod := range p.livePods {
		outOfService := pod.Labels[acceptingLabelKey] == labelValueFalse
		if !outOfService {
			inService++
		}
		if isPodReady(pod) {
			readyBefore++
			if !outOfService {
				readyAfter++
			}
		}
	}
	if inService == 0 || readyBefore > 0 && readyAfter == 0 {
		return fmt.Errorf("service/%s would have no endpoints, because all its ready pods are out of service (%s: %q). "+
			"Wait until their Failovers have ended (kubectl get failovers -n %s), and run this command again",
			p.Service.Name, acceptingLabelKey, labelValueFalse, p.Service.Namespace)
	}
	return nil
}

func (p *planner) planUndo() error {
	if len(p.livePods) == 0 {
		p.addNote("Service %s selects no running pod, so its workload isn't known. Run this command again when it has pods.", p.Service.Name)
	}
	if p.serviceSelectsAcceptingLabel() {
		for _, pod := range p.livePods {
			if pod.Labels[acceptingLabelKey] == labelValueFalse {
				return fmt.Errorf("pod/%s is out of service (%s: %q), and service/%s would route clients to it again. "+
					"Wait until its Failover has ended, or delete the Failover or the pod: kubectl get failovers -n %s",
					pod.Name, acceptingLabelKey, labelValueFalse, p.Service.Name, pod.Namespace)
			}
		}
		p.addStep("Change the Service. It routes to the same pods as before.", WaitFixedDelay, []ObjectChange{p.serviceSelectorChange("")})
	}
	for _, s := range p.otherServicesForPods() {
		if s.Spec.Selector[acceptingLabelKey] == labelValueTrue {
			p.addNote("Service %s selects the label on these pods, so pods and templates keep it.", s.Name)
			return nil
		}
	}
	for _, pod := range p.livePods {
		if o := p.ownerUsingAcceptingLabel(pod); o != nil {
			p.addNote("%s selects its pods by the label %s, so pods and templates keep it.", o.name, acceptingLabelKey)
			return nil
		}
		if r := p.rolloutOf(pod); r != nil {
			p.addNote("Pods and pod templates of Rollout %s keep the label, because removing it would restart the pods. Remove it with your next deployment.",
				r.GetName())
			return nil
		}
	}
	if err := p.planWorkloads(); err != nil {
		return err
	}
	var podChanges []ObjectChange
	for _, pod := range p.livePods {
		switch value, has := pod.Labels[acceptingLabelKey]; {
		case value == labelValueTrue:
			podChanges = append(podChanges, podLabelChange(pod, ""))
		case has:
			p.addNote("Pod %s has the label %s: %q and keeps it.", pod.Name, acceptingLabelKey, value)
		}
	}
	p.addStep("Remove the label from the pods. No Service selects it any more.", NoWait, podChanges)
	return nil
}

// addStep adds a step if there are changes.
func (p *planner) addStep(title string, waitFor WaitCondition, changes []ObjectChange) {
	if len(changes) > 0 {
		p.plan.Steps = append(p.plan.Steps, Step{Title: title, Changes: changes, WaitFor: waitFor})
	}
}

func (p *planner) addNote(format string, args ...any) {
	p.plan.Notes = append(p.plan.Notes, fmt.Sprintf(format, args...))
}

func (p *planner) serviceSelectorChange(value string) ObjectChange {
	s := &p.Service
	return ObjectChange{
		Object: ObjectRef{Kind: corev1.SchemeGroupVersion.WithKind("Service"), Name: s.Name, UID: s.UID},
		Edits:  []FieldEdit{{Path: []string{"spec", "selector", acceptingLabelKey}, OldValue: nilIfEmpty(s.Spec.Selector[acceptingLabelKey]), NewValue: nilIfEmpty(value)}},
	}
}

func podLabelChange(pod *corev1.Pod, value string) ObjectChange {
	return ObjectChange{
		Object: ObjectRef{Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Name: pod.Name, UID: pod.UID},
		Edits:  []FieldEdit{{Path: []string{"metadata", "labels", acceptingLabelKey}, OldValue: nilIfEmpty(pod.Labels[acceptingLabelKey]), NewValue: nilIfEmpty(value)}},
	}
}

// nilIfEmpty converts a string to the value of a FieldEdit, where nil means that the field doesn't exist.
func nilIfEmpty(value string) any {
	if value == "" {
		return nil
	}
	return value
}

func isPodReady(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

func isControlledBy(o metav1.Object, ownerUID types.UID) bool {
	c := metav1.GetControllerOf(o)
	return c != nil && c.UID == ownerUID
}

// CheckPrerequisites is called on a recomputed plan, to verify that the earlier steps took effect. It returns
// nil if the plan is empty, or if its first step has NeedsPrerequisiteCheck set. Otherwise the error names
// the objects that still need a change.
func (p Plan) CheckPrerequisites() error {
	if len(p.Steps) == 0 || p.Steps[0].NeedsPrerequisiteCheck {
		return nil
	}
	names := make([]string, 0, len(p.Steps[0].Changes))
	for _, c := range p.Steps[0].Changes {
		names = append(names, c.Object.String())
	}
	return errors.New(strings.Join(names, ", ") + " started or changed in the meantime, and lacks the label")
}

// ChangesAcceptingLabel reports whether a plan adds or removes the accepting label.
func (p Plan) ChangesAcceptingLabel() bool {
	for _, s := range p.Steps {
		for _, c := range s.Changes {
			for _, e := range c.Edits {
				if last := e.Path[len(e.Path)-1]; last == acceptingLabelKey || last == PausedByAdoptionLabel {
					return true
				}
			}
		}
	}
	return false
}

// DeploymentLeftPaused returns the name of the Deployment that may remain paused when the plan is aborted at
// the step with index failedStep. It returns "" if there is none.
func (p Plan) DeploymentLeftPaused(failedStep int) string {
	for i, s := range p.Steps {
		for _, c := range s.Changes {
			for _, e := range c.Edits {
				switch {
				case e.Path[len(e.Path)-1] != PausedByAdoptionLabel:
				case e.NewValue == labelValueTrue && i > failedStep:
					return ""
				case e.NewValue == nil && i >= failedStep:
					return c.Object.String()
				}
			}
		}
	}
	return ""
}
