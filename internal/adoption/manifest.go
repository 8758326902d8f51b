package adoption

import (
	"errors"
	"fmt"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// ManifestPatch is a strategic merge patch that the user should apply to the manifest of an object.
// Otherwise, deploying that manifest again would revert the changes made in the cluster.
type ManifestPatch struct {
	Object ObjectRef
	Patch  map[string]any
}

// ManifestPatches returns the patches for a Service and its workloads, in the order in which to deploy
// them. The notes name pods whose manifest isn't known, or say why no patch is needed.
func ManifestPatches(s State, o Options) (patches []ManifestPatch, notes []string, err error) {
	p := planner{State: s, Options: o, desiredLabelValue: labelValueTrue}
	if o.Undo {
		p.desiredLabelValue = ""
	}
	if err := p.validateService(); err != nil {
		return nil, nil, err
	}
	p.collectObjects()
	if len(p.livePods) == 0 {
		return nil, nil, fmt.Errorf("service/%s selects no running pod, so its workload isn't known: start its pods, and run this command again",
			s.Service.Name)
	}
	if o.Undo && o.ReplaceLivenessProbe { // only the probe returns, as in NewPlan
		patches, err = p.addLivenessProbePatches(nil)
		if len(patches)+len(p.plan.Notes) == 0 {
			p.addNote("Rollcall has found no replaced liveness probe for service/%s, so there is no patch.", s.Service.Name)
		}
		return patches, p.plan.Notes, err
	}
	path, value := []string{"spec", "template", "metadata", "labels", acceptingLabelKey}, nilIfEmpty(p.desiredLabelValue)
	presence := p.findPresence()
	usesGate := presence != nil && presence.Spec.Servers.Failover.Divert == v1alpha1.DivertReadinessGate
	if usesGate {
		path, value = []string{"spec", "template", "spec", "readinessGates"}, []any{map[string]any{"conditionType": v1alpha1.AcceptingGate}}
		if o.Undo {
			return nil, nil, errors.New("the Service doesn't need the label, because its Presence uses readiness gates: " +
				"remove the readiness gate from the pod template yourself")
		}
	}
	// A Service that selects the label needs it in the manifests, even if Rollcall doesn't use it.
	if !usesGate && !o.Undo && !p.serviceSelectsAcceptingLabel() {
		needsNoLabel, err := p.canFailOverWithoutLabel()
		if err != nil {
			return nil, nil, err
		}
		if needsNoLabel {
			if o.ReplaceLivenessProbe {
				patches, err = p.addLivenessProbePatches(nil)
			}
			return patches, p.plan.Notes, err
		}
	}
	done := map[ObjectRef]bool{}
	for _, pod := range p.livePods {
		fieldPath := path
		object, known := p.podTemplateOwner(pod)
		switch {
		case done[object]:
			continue
		case !known:
			p.addNote("Add %s to the pod template of %s yourself.", path[len(path)-1], object)
		default:
			if object.Kind.Kind == "Pod" {
				fieldPath = path[2:]
			}
			m := ManifestPatch{Object: object, Patch: map[string]any{}}
			if err := setNestedField(m.Patch, value, fieldPath...); err != nil {
				return nil, nil, err
			}
			patches = append(patches, m)
		}
		done[object] = true
	}
	if o.ReplaceLivenessProbe || o.Undo {
		if patches, err = p.addLivenessProbePatches(patches); err != nil {
			return nil, nil, err
		}
	}
	if usesGate {
		return patches, p.plan.Notes, nil
	}
	service := ManifestPatch{Object: p.serviceSelectorChange("").Object, Patch: map[string]any{}}
	if err := setNestedField(service.Patch, value, "spec", "selector", acceptingLabelKey); err != nil {
		return nil, nil, err
	}
	if o.Undo { // when undoing, the Service must be patched before the pods
		return append([]ManifestPatch{service}, patches...), p.plan.Notes, nil
	}
	return append(patches, service), p.plan.Notes, nil
}
