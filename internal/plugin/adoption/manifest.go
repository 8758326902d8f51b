package adoption

import (
	"errors"
	"fmt"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Manifest is a strategic merge patch for the manifest of an object. Without it, the user's next
// deployment would reverse the plan.
type Manifest struct {
	Object Object
	Patch  map[string]any
}

// Manifests returns the patches for a Service and its workloads, in the order in which to deploy
// them. The notes name pods whose manifest isn't known.
func Manifests(s State, o Options) (all []Manifest, notes []string, err error) {
	p := planner{State: s, Options: o, want: on}
	if o.Undo {
		p.want = ""
	}
	if err := p.selectable(); err != nil {
		return nil, nil, err
	}
	if p.choose(); len(p.live) == 0 {
		return nil, nil, fmt.Errorf("service/%s selects no running pod, so its workload isn't known: start its pods, and run this command again", s.Service.Name)
	}
	path, value := []string{"spec", "template", "metadata", "labels", key}, some(p.want)
	of := p.presence()
	byGate := of != nil && of.Spec.Servers.Failover.Divert == v1alpha1.DivertReadinessGate
	if byGate {
		path, value = []string{"spec", "template", "spec", "readinessGates"}, []any{map[string]any{"conditionType": v1alpha1.AcceptingGate}}
		if o.Undo {
			return nil, nil, errors.New("the Service doesn't need the label, because its Presence uses readiness gates: remove the readiness gate from the pod template yourself")
		}
	}
	done := map[Object]bool{}
	for _, pod := range p.live {
		at := path
		object, known := p.written(pod)
		switch {
		case done[object]:
			continue
		case !known:
			p.note("Add %s to the pod template of %s yourself.", path[len(path)-1], object)
		default:
			if object.Kind.Kind == "Pod" {
				at = path[2:]
			}
			m := Manifest{Object: object, Patch: map[string]any{}}
			if err := set(m.Patch, value, at...); err != nil {
				return nil, nil, err
			}
			all = append(all, m)
		}
		done[object] = true
	}
	if o.ReplaceLivenessProbe || o.Undo {
		if all, err = p.unprobe(all); err != nil {
			return nil, nil, err
		}
	}
	if byGate {
		return all, p.out.Notes, nil
	}
	service := Manifest{Object: p.selecting("").Object, Patch: map[string]any{}}
	if err := set(service.Patch, value, "spec", "selector", key); err != nil {
		return nil, nil, err
	}
	if o.Undo { // the Service comes first, as in a plan
		return append([]Manifest{service}, all...), p.out.Notes, nil
	}
	return append(all, service), p.out.Notes, nil
}
