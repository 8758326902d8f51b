package adoption

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// ProbeAnnotation of a pod template contains the liveness probe that Rollcall replaces. A rollback
	// restores the probe, too, because both are in the template.
	ProbeAnnotation = "rollcall.dev/liveness-probe"
	// RestartAnnotation of a Presence contains the value of failover.restart.after that this command has
	// set. Undo removes the setting only if it still has this value.
	RestartAnnotation = "rollcall.dev/replaces-liveness-probe"
)

// kept is the value of ProbeAnnotation.
type kept struct {
	Container string        `json:"container"`
	Probe     *corev1.Probe `json:"probe"`
}

// probed is a pod template of the Service.
type probed struct {
	Object
	template *corev1.PodTemplateSpec
	// rollout is the Rollout that contains the template; nil: another object does.
	rollout *unstructured.Unstructured
}

// probe returns the liveness probe of a container as it is in the object. Kubernetes fills in the defaults
// of the other workloads, but not those of a Rollout.
func (w probed) probe(c *corev1.Container) any {
	if w.rollout == nil {
		return raw(c.LivenessProbe)
	}
	return field(w.rollout.Object, "spec", "template", "spec", "containers", c.Name, "livenessProbe")
}

// probed returns the workloads of the Service's pods. The template is nil if this command can't change its
// probes.
func (p *planner) probed() (all []probed) {
	for _, pod := range p.live {
		object, _ := p.written(pod)
		if slices.ContainsFunc(all, func(o probed) bool { return o.Object == object }) {
			continue
		}
		switch w := p.listed[object.UID].is.(type) {
		case *appsv1.Deployment:
			all = append(all, probed{Object: object, template: &w.Spec.Template})
		case *appsv1.StatefulSet:
			all = append(all, probed{Object: object, template: &w.Spec.Template})
		case *appsv1.DaemonSet:
			all = append(all, probed{Object: object, template: &w.Spec.Template})
		case *unstructured.Unstructured:
			_, template, _ := p.templateOf(w, object) // nil if it can't be read
			all = append(all, probed{object, template, w})
		default:
			all = append(all, probed{Object: object})
		}
	}
	return all
}

// replaceProbes sets failover.restart of the Presence first, and then removes the liveness probes.
func (p *planner) replaceProbes() error {
	of := p.presence()
	if err := p.restarts(of); err != nil {
		return err
	}
	var changes []Change
	after := time.Duration(0)
	for _, w := range p.probed() {
		if w.template == nil {
			return fmt.Errorf("this command can't change the liveness probe of %s. Set servers.failover.restart in presence/%s, and remove the probe from the manifest yourself", w, of.Name)
		}
		if _, done := w.template.Annotations[ProbeAnnotation]; done {
			continue
		}
		c := serving(w.template, of)
		if c == nil {
			return fmt.Errorf("no container of %s declares the port %s of presence/%s, so it isn't clear which liveness probe to replace. Add the port to the container", w, of.Spec.Servers.Port.String(), of.Name)
		}
		if c.LivenessProbe == nil {
			continue
		}
		text, err := json.Marshal(kept{c.Name, c.LivenessProbe})
		if err != nil {
			return fmt.Errorf("the liveness probe of %s can't be kept: %w", w, err)
		}
		changes = append(changes, Change{Object: w.Object, Edits: []Edit{
			{Path: []string{"spec", "template", "metadata", "annotations", ProbeAnnotation}, To: string(text)},
			{Path: []string{"spec", "template", "spec", "containers", c.Name, "livenessProbe"}, From: w.probe(c)},
		}})
		after = max(after, patience(c.LivenessProbe))
	}
	switch restart := of.Spec.Servers.Failover.Restart; {
	case len(changes) == 0:
		p.note("No pod template of service/%s has a liveness probe to replace.", p.Service.Name)
		return nil
	case restart == nil:
		p.step("Let Rollcall restart a pod that hangs, after the time that the liveness probe needs.", Spread, []Change{{Object: presenceOf(of), Edits: []Edit{
			{Path: []string{"metadata", "annotations", RestartAnnotation}, From: some(of.Annotations[RestartAnnotation]), To: after.String()},
			{Path: []string{"spec", "servers", "failover", "restart"}, To: map[string]any{"after": after.String()}},
		}}})
	case of.Status.ObservedGeneration < of.Generation:
		return fmt.Errorf("the liveness probe stays, because Rollcall hasn't seen the last change of presence/%s. Check that its controller runs, and run this command again", of.Name)
	case of.Status.Reason == v1alpha1.ReasonMayNotEvict:
		return errors.New("the liveness probe stays, because Rollcall isn't allowed to restart pods. Set the Helm value controller.evictServers=true, and run this command again")
	case of.Status.Reason != "":
		return fmt.Errorf("the liveness probe stays, because presence/%s reports %s. Solve that first, and run this command again: kubectl describe presence %s -n %s",
			of.Name, of.Status.Reason, of.Name, of.Namespace)
	}
	p.step("Remove the liveness probe. THIS RESTARTS ALL PODS, as in every rollout.", RolledOut, changes)
	p.out.Steps[len(p.out.Steps)-1].Last = true
	return nil
}

// restarts returns an error if Rollcall wouldn't restart a hung pod.
func (p *planner) restarts(of *v1alpha1.Presence) error {
	switch {
	case of == nil:
		return fmt.Errorf("no Presence selects the pods of service/%s, so Rollcall wouldn't restart them. Create one first", p.Service.Name)
	case of.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic:
		return fmt.Errorf("presence/%s has failover.mode: %s, so Rollcall wouldn't restart a hung pod. Set the mode to %s, and run this command again",
			of.Name, of.Spec.Servers.Failover.Mode, v1alpha1.ModeAutomatic)
	case of.Spec.Servers.Failover.Divert == v1alpha1.DivertNone:
		return fmt.Errorf("presence/%s has failover.divert: %s, so Rollcall wouldn't restart a hung pod. Remove that setting, and run this command again",
			of.Name, v1alpha1.DivertNone)
	case len(p.live) < 2:
		return fmt.Errorf("service/%s has only one pod, and Rollcall never restarts the last one. Keep the liveness probe, or start more pods", p.Service.Name)
	}
	return nil
}

// serving returns the container that the Presence probes, or nil if that isn't clear.
func serving(t *corev1.PodTemplateSpec, of *v1alpha1.Presence) *corev1.Container {
	all := t.Spec.Containers
	if len(all) == 1 {
		return &all[0]
	}
	port := of.Spec.Servers.Port
	declares := func(p corev1.ContainerPort) bool {
		return p.ContainerPort == port.IntVal || p.Name == port.StrVal && p.Name != ""
	}
	i := slices.IndexFunc(all, func(c corev1.Container) bool { return slices.ContainsFunc(c.Ports, declares) })
	if i < 0 {
		return nil
	}
	return &all[i]
}

// patience returns how long a liveness probe must fail before the container restarts. It returns at least
// ten seconds, because the API allows no shorter failover.restart.after.
func patience(probe *corev1.Probe) time.Duration {
	return max(10*time.Second, time.Duration(cmp.Or(probe.FailureThreshold, 3)*cmp.Or(probe.PeriodSeconds, 10))*time.Second)
}

// restoreProbes restores the liveness probes exactly, and then the Presence.
func (p *planner) restoreProbes() error {
	var changes []Change
	for _, w := range p.probed() {
		if w.template == nil {
			continue
		}
		text, replaced := w.template.Annotations[ProbeAnnotation]
		if !replaced {
			continue
		}
		var was kept
		if err := json.Unmarshal([]byte(text), &was); err != nil || was.Probe == nil {
			return fmt.Errorf("the annotation %s in the pod template of %s contains no probe. Restore the liveness probe yourself, and remove the annotation", ProbeAnnotation, w)
		}
		edits := []Edit{{Path: []string{"spec", "template", "metadata", "annotations", ProbeAnnotation}, From: text}}
		i := slices.IndexFunc(w.template.Spec.Containers, func(c corev1.Container) bool { return c.Name == was.Container })
		switch {
		case i < 0:
			p.note("%s has no container %s any more, so its liveness probe isn't restored.", w, was.Container)
		case w.template.Spec.Containers[i].LivenessProbe != nil:
			p.note("Container %s of %s has another liveness probe by now, and keeps it.", was.Container, w)
		default:
			edits = append(edits, Edit{Path: []string{"spec", "template", "spec", "containers", was.Container, "livenessProbe"}, To: raw(was.Probe)})
		}
		changes = append(changes, Change{Object: w.Object, Edits: edits})
	}
	p.step("Restore the liveness probe. THIS RESTARTS ALL PODS, as in every rollout.", RolledOut, changes)
	of := p.presence()
	if of == nil || of.Annotations[RestartAnnotation] == "" {
		return nil
	}
	after := of.Annotations[RestartAnnotation]
	edits := []Edit{{Path: []string{"metadata", "annotations", RestartAnnotation}, From: after}}
	if restart := of.Spec.Servers.Failover.Restart; restart != nil && restart.After.Duration.String() == after {
		edits = append(edits, Edit{Path: []string{"spec", "servers", "failover", "restart"}, From: map[string]any{"after": after}})
	} else if restart != nil {
		p.note("failover.restart of presence/%s was changed since, and stays.", of.Name)
	}
	p.step("Rollcall restarts no pod any more.", Nothing, []Change{{Object: presenceOf(of), Edits: edits}})
	return nil
}

// raw returns a probe as it is in an unstructured object.
func raw(probe *corev1.Probe) map[string]any {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(probe)
	if err != nil {
		panic(err) // every probe can be written as JSON
	}
	return fields
}

func presenceOf(of *v1alpha1.Presence) Object {
	return Object{Kind: v1alpha1.GroupVersion.WithKind("Presence"), Name: of.Name, UID: of.UID}
}

// unprobe adds the change of the liveness probes, and the Presence, to the patches for the user's manifests.
func (p *planner) unprobe(all []Manifest) ([]Manifest, error) {
	of := p.presence()
	if of == nil {
		return all, nil
	}
	after := time.Duration(0)
	for _, w := range p.probed() {
		if w.template == nil && !p.ReplaceLivenessProbe {
			continue
		}
		if w.template == nil {
			p.note("Change the liveness probe in the manifest of %s yourself.", w)
			continue
		}
		var was kept
		if text, replaced := w.template.Annotations[ProbeAnnotation]; replaced {
			if err := json.Unmarshal([]byte(text), &was); err != nil {
				return nil, fmt.Errorf("the annotation %s in the pod template of %s can't be read: %w", ProbeAnnotation, w, err)
			}
		} else if c := serving(w.template, of); c != nil && c.LivenessProbe != nil && !p.Undo {
			was = kept{c.Name, c.LivenessProbe}
		}
		if was.Probe == nil {
			continue
		}
		after = max(after, patience(was.Probe))
		if w.rollout != nil { // a patch would replace the whole list of containers
			p.note("Change the liveness probe of container %s in the manifest of %s yourself.", was.Container, w)
			continue
		}
		probe := any(nil)
		if p.Undo {
			probe = raw(was.Probe)
		}
		i := slices.IndexFunc(all, func(m Manifest) bool { return m.Object == w.Object })
		if i < 0 {
			i, all = len(all), append(all, Manifest{Object: w.Object, Patch: map[string]any{}})
		}
		containers := []any{map[string]any{"name": was.Container, "livenessProbe": probe}}
		if err := set(all[i].Patch, containers, "spec", "template", "spec", "containers"); err != nil {
			return nil, err
		}
	}
	if after == 0 || p.Undo {
		return all, nil
	}
	if restart := of.Spec.Servers.Failover.Restart; restart != nil {
		after = restart.After.Duration
	}
	m := Manifest{Object: presenceOf(of), Patch: map[string]any{}}
	return append(all, m), set(m.Patch, after.String(), "spec", "servers", "failover", "restart", "after")
}
