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
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// SavedLivenessProbeAnnotation is the pod template annotation that stores a copy of the removed liveness
	// probe. Keeping the copy in the template lets a rollback restore the annotation and the probe together.
	SavedLivenessProbeAnnotation = "rollcall.dev/liveness-probe"
	// RestartAfterAnnotation records on a Presence which value kubectl presence adopt wrote to
	// failover.restart.after. With --undo, the command removes that setting only if it still has the recorded
	// value.
	RestartAfterAnnotation = "rollcall.dev/replaces-liveness-probe"
)

// savedLivenessProbe is the JSON value of SavedLivenessProbeAnnotation.
type savedLivenessProbe struct {
	Container string        `json:"container"`
	Probe     *corev1.Probe `json:"probe"`
}

// probedWorkload is a workload of the Service, with the pod template that holds its liveness probe.
type probedWorkload struct {
	ObjectRef
	template *corev1.PodTemplateSpec
	// rollout is set if the workload is an Argo Rollout.
	rollout *unstructured.Unstructured
}

// rawLivenessProbe returns the liveness probe of a container exactly as it is stored. A Rollout is read as
// unstructured data, because Kubernetes doesn't fill in its defaults as it does for other workloads.
func (w probedWorkload) rawLivenessProbe(c *corev1.Container) any {
	if w.rollout == nil {
		return probeToUnstructured(c.LivenessProbe)
	}
	return nestedField(w.rollout.Object, "spec", "template", "spec", "containers", c.Name, "livenessProbe")
}

// probedWorkloads returns the workloads of the Service's pods. The field template is nil for a workload whose
// probes this command can't change.
func (p *planner) probedWorkloads() (all []probedWorkload) {
	for _, pod := range p.livePods {
		object, _ := p.podTemplateOwner(pod)
		if slices.ContainsFunc(all, func(o probedWorkload) bool { return o.ObjectRef == object }) {
			continue
		}
		switch w := p.workloadsByUID[object.UID].resource.(type) {
		case *appsv1.Deployment:
			all = append(all, probedWorkload{ObjectRef: object, template: &w.Spec.Template})
		case *appsv1.StatefulSet:
			all = append(all, probedWorkload{ObjectRef: object, template: &w.Spec.Template})
		case *appsv1.DaemonSet:
			all = append(all, probedWorkload{ObjectRef: object, template: &w.Spec.Template})
		case *unstructured.Unstructured:
			_, template, _ := p.rolloutTemplate(w, object) // the template is nil if it can't be read
			all = append(all, probedWorkload{object, template, w})
		default:
			all = append(all, probedWorkload{ObjectRef: object})
		}
	}
	return all
}

// planLivenessProbeRemoval adds the steps that replace the pods' liveness probes with restarts by Rollcall.
// It first sets failover.restart in the Presence, and then removes the probes.
func (p *planner) planLivenessProbeRemoval() error {
	presence := p.findPresence()
	if err := p.checkCanRestartHungPods(presence); err != nil {
		return err
	}
	var changes []ObjectChange
	restartAfter, port := time.Duration(0), presence.Spec.Servers.ProbePort()
	for _, w := range p.probedWorkloads() {
		if w.template == nil {
			return fmt.Errorf("this command can't change the liveness probe of %s. "+
				"Set servers.failover.restart in presence/%s, and remove the probe from the manifest yourself", w, presence.Name)
		}
		if _, done := w.template.Annotations[SavedLivenessProbeAnnotation]; done {
			continue
		}
		c := probedContainer(w.template, presence)
		if c == nil {
			return fmt.Errorf("no container of %s declares the port %s of presence/%s, so it isn't clear which liveness probe to replace. "+
				"Add the port to the container", w, port.String(), presence.Name)
		}
		if c.LivenessProbe == nil {
			continue
		}
		text, err := json.Marshal(savedLivenessProbe{c.Name, c.LivenessProbe})
		if err != nil {
			return fmt.Errorf("the liveness probe of %s can't be kept: %w", w, err)
		}
		changes = append(changes, ObjectChange{Object: w.ObjectRef, Edits: []FieldEdit{
			{Path: []string{"spec", "template", "metadata", "annotations", SavedLivenessProbeAnnotation}, NewValue: string(text)},
			{Path: []string{"spec", "template", "spec", "containers", c.Name, "livenessProbe"}, OldValue: w.rawLivenessProbe(c)},
		}})
		restartAfter = max(restartAfter, livenessFailureDuration(c.LivenessProbe))
		if other, ok := livenessPort(c.LivenessProbe); ok && !isSamePort(c, other, port) && !presence.Spec.Servers.Probe.OnlyProgress() {
			p.addNote("The liveness probe of %s checks port %s, and presence/%s checks port %s. To check the same port, set servers.probe.port to %[2]s.",
				w, other.String(), presence.Name, port.String())
		}
	}
	const inServiceRestart = "If it hangs, Rollcall evicts it, and its clients wait for the new pod. " +
		"failover.restart.maxPerHour limits these evictions (default: 3). " +
		"Keep the liveness probe if it must also restart a pod that answers with errors."
	switch {
	case len(changes) == 0:
	case len(p.livePods) == 1:
		p.addNote("service/%s has only one pod. %s", p.Service.Name, inServiceRestart)
	case presence.Spec.Servers.Failover.Divert == v1alpha1.DivertNone:
		p.addNote("With failover.divert: None, a pod stays in service. %s", inServiceRestart)
	}
	switch restart := presence.Spec.Servers.Failover.Restart; {
	case len(changes) == 0:
		p.addNote("No pod template of service/%s has a liveness probe to replace.", p.Service.Name)
		return nil
	case restart == nil:
		p.addStep("Let Rollcall restart a pod that hangs, after the time that the liveness probe needs.",
			WaitFixedDelay, []ObjectChange{{Object: presenceRef(presence), Edits: []FieldEdit{
				{
					Path:     []string{"metadata", "annotations", RestartAfterAnnotation},
					OldValue: nilIfEmpty(presence.Annotations[RestartAfterAnnotation]),
					NewValue: restartAfter.String(),
				},
				{Path: []string{"spec", "servers", "failover", "restart"}, NewValue: map[string]any{"after": restartAfter.String()}},
			}}})
	case presence.Status.ObservedGeneration < presence.Generation:
		return fmt.Errorf("the liveness probe stays, because Rollcall hasn't seen the last change of presence/%s. "+
			"Check that its controller runs, and run this command again", presence.Name)
	case presence.Status.Reason == v1alpha1.ReasonMayNotEvict:
		return errors.New("the liveness probe stays, because Rollcall isn't allowed to restart pods. " +
			"Set the Helm value controller.evictServers=true, and run this command again")
	case presence.Status.Reason != "":
		return fmt.Errorf("the liveness probe stays, because presence/%s reports %s. Solve that first, and run this command again: "+
			"kubectl describe presence %s -n %s",
			presence.Name, presence.Status.Reason, presence.Name, presence.Namespace)
	}
	p.addStep("Remove the liveness probe. THIS RESTARTS ALL PODS, as in every rollout.", WaitRolledOut, changes)
	p.plan.Steps[len(p.plan.Steps)-1].NeedsPrerequisiteCheck = true
	return nil
}

// errDerivedPresence returns the error for an attempt to replace a liveness probe with a derived Presence. Changing a
// label or a Helm value can delete such a Presence, and nothing would then restart a hung pod.
func errDerivedPresence(presence *v1alpha1.Presence) error {
	return fmt.Errorf("presence/%s is derived and may disappear, so it can't replace a liveness probe. "+
		"Create a Presence with servers.service: %s, and run this command again",
		presence.Name, presence.Spec.Servers.Service)
}

// checkCanRestartHungPods returns an error if Rollcall wouldn't restart a hung pod.
func (p *planner) checkCanRestartHungPods(presence *v1alpha1.Presence) error {
	switch {
	case presence == nil:
		return fmt.Errorf("no Presence selects the pods of service/%s, so Rollcall wouldn't restart them. Create one first", p.Service.Name)
	case presence.IsDerived():
		return errDerivedPresence(presence)
	case presence.TakesModeFromLabel():
		return fmt.Errorf("presence/%s takes its mode from a label that may disappear, so it can't replace a liveness probe. "+
			"Set its servers.failover.mode to %s, and run this command again", presence.Name, v1alpha1.ModeAutomatic)
	case presence.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic:
		return fmt.Errorf("presence/%s has failover.mode: %s, so Rollcall wouldn't restart a hung pod. Set the mode to %s, and run this command again",
			presence.Name, presence.Spec.Servers.Failover.Mode, v1alpha1.ModeAutomatic)
	}
	return nil
}

// probedContainer returns the container that the Presence probes, or nil if that isn't clear.
func probedContainer(t *corev1.PodTemplateSpec, presence *v1alpha1.Presence) *corev1.Container {
	containers := t.Spec.Containers
	if len(containers) == 1 {
		return &containers[0]
	}
	port := presence.Spec.Servers.ProbePort()
	isProbedPort := func(p corev1.ContainerPort) bool {
		return p.ContainerPort == port.IntVal || p.Name == port.StrVal && p.Name != ""
	}
	i := slices.IndexFunc(containers, func(c corev1.Container) bool { return slices.ContainsFunc(c.Ports, isProbedPort) })
	if i < 0 {
		return nil
	}
	return &containers[i]
}

// livenessPort returns the port that a liveness probe checks. It returns false for a probe that runs a command.
func livenessPort(probe *corev1.Probe) (intstr.IntOrString, bool) {
	switch {
	case probe.HTTPGet != nil:
		return probe.HTTPGet.Port, true
	case probe.TCPSocket != nil:
		return probe.TCPSocket.Port, true
	case probe.GRPC != nil:
		return intstr.FromInt32(probe.GRPC.Port), true
	}
	return intstr.IntOrString{}, false
}

// isSamePort reports whether two names or numbers mean the same port of a container.
func isSamePort(c *corev1.Container, a, b intstr.IntOrString) bool {
	return a == b || slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool {
		name, number := intstr.FromString(p.Name), intstr.FromInt32(p.ContainerPort)
		return a == name && b == number || a == number && b == name
	})
}

// livenessFailureDuration returns how long a liveness probe must fail before the container restarts. It returns at least
// ten seconds, because the API allows no shorter failover.restart.after.
func livenessFailureDuration(probe *corev1.Probe) time.Duration {
	return max(10*time.Second, time.Duration(cmp.Or(probe.FailureThreshold, 3)*cmp.Or(probe.PeriodSeconds, 10))*time.Second)
}

// planLivenessProbeRestore restores the saved liveness probes first, and then undoes the change of the Presence.
func (p *planner) planLivenessProbeRestore() error {
	var changes []ObjectChange
	for _, w := range p.probedWorkloads() {
		if w.template == nil {
			continue
		}
		text, replaced := w.template.Annotations[SavedLivenessProbeAnnotation]
		if !replaced {
			continue
		}
		var saved savedLivenessProbe
		if err := json.Unmarshal([]byte(text), &saved); err != nil || saved.Probe == nil {
			return fmt.Errorf("the annotation %s in the pod template of %s contains no probe. Restore the liveness probe yourself, and remove the annotation",
				SavedLivenessProbeAnnotation, w)
		}
		edits := []FieldEdit{{Path: []string{"spec", "template", "metadata", "annotations", SavedLivenessProbeAnnotation}, OldValue: text}}
		i := slices.IndexFunc(w.template.Spec.Containers, func(c corev1.Container) bool { return c.Name == saved.Container })
		switch {
		case i < 0:
			p.addNote("%s has no container %s any more, so its liveness probe isn't restored.", w, saved.Container)
		case w.template.Spec.Containers[i].LivenessProbe != nil:
			p.addNote("Container %s of %s has another liveness probe by now, and keeps it.", saved.Container, w)
		default:
			edits = append(edits, FieldEdit{Path: []string{"spec", "template", "spec", "containers", saved.Container, "livenessProbe"}, NewValue: probeToUnstructured(saved.Probe)})
		}
		changes = append(changes, ObjectChange{Object: w.ObjectRef, Edits: edits})
	}
	p.addStep("Restore the liveness probe. THIS RESTARTS ALL PODS, as in every rollout.", WaitRolledOut, changes)
	presence := p.findPresence()
	if presence == nil || presence.Annotations[RestartAfterAnnotation] == "" {
		return nil
	}
	restartAfter := presence.Annotations[RestartAfterAnnotation]
	edits := []FieldEdit{{Path: []string{"metadata", "annotations", RestartAfterAnnotation}, OldValue: restartAfter}}
	if restart := presence.Spec.Servers.Failover.Restart; restart != nil && restart.After.Duration.String() == restartAfter && restart.MaxPerHour == 0 {
		edits = append(edits, FieldEdit{Path: []string{"spec", "servers", "failover", "restart"}, OldValue: map[string]any{"after": restartAfter}})
	} else if restart != nil {
		p.addNote("failover.restart of presence/%s was changed since, and stays.", presence.Name)
	}
	p.addStep("Rollcall restarts no pod any more.", NoWait, []ObjectChange{{Object: presenceRef(presence), Edits: edits}})
	return nil
}

func probeToUnstructured(probe *corev1.Probe) map[string]any {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(probe)
	if err != nil {
		panic(err) // encoding a probe as JSON can't fail
	}
	return fields
}

func presenceRef(presence *v1alpha1.Presence) ObjectRef {
	return ObjectRef{Kind: v1alpha1.GroupVersion.WithKind("Presence"), Name: presence.Name, UID: presence.UID}
}

// addLivenessProbePatches extends the patches for the user's manifests, so that they remove or restore the
// liveness probes. On removal, it also adds a patch that sets failover.restart in the Presence.
func (p *planner) addLivenessProbePatches(patches []ManifestPatch) ([]ManifestPatch, error) {
	presence := p.findPresence()
	if presence == nil {
		return patches, nil
	}
	if presence.IsDerived() && !p.Undo {
		if p.ReplaceLivenessProbe {
			return nil, errDerivedPresence(presence)
		}
		return patches, nil
	}
	restartAfter := time.Duration(0)
	for _, w := range p.probedWorkloads() {
		if w.template == nil && !p.ReplaceLivenessProbe {
			continue
		}
		if w.template == nil {
			p.addNote("Change the liveness probe in the manifest of %s yourself.", w)
			continue
		}
		var saved savedLivenessProbe
		if text, replaced := w.template.Annotations[SavedLivenessProbeAnnotation]; replaced {
			if err := json.Unmarshal([]byte(text), &saved); err != nil {
				return nil, fmt.Errorf("the annotation %s in the pod template of %s can't be read: %w", SavedLivenessProbeAnnotation, w, err)
			}
		} else if c := probedContainer(w.template, presence); c != nil && c.LivenessProbe != nil && !p.Undo {
			saved = savedLivenessProbe{c.Name, c.LivenessProbe}
		}
		if saved.Probe == nil {
			continue
		}
		restartAfter = max(restartAfter, livenessFailureDuration(saved.Probe))
		if w.rollout != nil { // a patch of a Rollout would replace its whole list of containers
			p.addNote("Change the liveness probe of container %s in the manifest of %s yourself.", saved.Container, w)
			continue
		}
		probe := any(nil)
		if p.Undo {
			probe = probeToUnstructured(saved.Probe)
		}
		i := slices.IndexFunc(patches, func(m ManifestPatch) bool { return m.Object == w.ObjectRef })
		if i < 0 {
			i, patches = len(patches), append(patches, ManifestPatch{Object: w.ObjectRef, Patch: map[string]any{}})
		}
		containers := []any{map[string]any{"name": saved.Container, "livenessProbe": probe}}
		if err := setNestedField(patches[i].Patch, containers, "spec", "template", "spec", "containers"); err != nil {
			return nil, err
		}
	}
	if restartAfter == 0 || p.Undo {
		return patches, nil
	}
	if restart := presence.Spec.Servers.Failover.Restart; restart != nil {
		restartAfter = restart.After.Duration
	}
	m := ManifestPatch{Object: presenceRef(presence), Patch: map[string]any{}}
	return append(patches, m), setNestedField(m.Patch, restartAfter.String(), "spec", "servers", "failover", "restart", "after")
}
