package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// PresenceMutator modifies a Presence in place. It leaves Presences that it doesn't target unchanged.
type PresenceMutator func(*v1alpha1.Presence) error

// SetFields returns a PresenceMutator that applies each assignment to the one Presence that has the assigned
// field. If several Presences have the field, the parameter name selects one, as "name" or "namespace/name".
func SetFields(presences []*v1alpha1.Presence, assignments []FieldAssignment, name string) (PresenceMutator, error) {
	var targets []string
	for _, s := range assignments {
		var found []string
		for _, p := range presences {
			if matchesName(p, name) && specSection(p) == s.SpecSection() {
				found = append(found, p.Namespace+"/"+p.Name)
			}
		}
		switch {
		case !slices.Contains([]string{"servers", "nodes", "clients"}, s.SpecSection()):
			return nil, fmt.Errorf("unknown field %s: it begins with servers, nodes or clients, such as servers.overload.answerTime", strings.Join(s.path, "."))
		case len(found) == 0 && name != "":
			return nil, fmt.Errorf("there is no Presence %s of %s", name, s.SpecSection())
		case len(found) == 0:
			return nil, fmt.Errorf("there is no Presence of %s", s.SpecSection())
		case len(found) > 1:
			return nil, fmt.Errorf("there are %d Presences of %s. Choose one with --presence: %s", len(found), s.SpecSection(), strings.Join(found, ", "))
		}
		targets = append(targets, found...)
	}
	return func(p *v1alpha1.Presence) error {
		var matching []FieldAssignment
		for i, s := range assignments {
			if targets[i] == p.Namespace+"/"+p.Name {
				matching = append(matching, s)
			}
		}
		if len(matching) == 0 {
			return nil
		}
		spec, err := ApplyAssignments(p.Spec, matching)
		if err == nil {
			p.Spec = *spec
		}
		return err
	}, nil
}

// ReplaceSpec returns a PresenceMutator that copies the spec of replacement to the Presence with the same name.
func ReplaceSpec(presences []*v1alpha1.Presence, replacement *v1alpha1.Presence) (PresenceMutator, error) {
	name := strings.TrimPrefix(replacement.Namespace+"/"+replacement.Name, "/")
	var found []*v1alpha1.Presence
	for _, p := range presences {
		if matchesName(p, name) {
			found = append(found, p)
		}
	}
	switch {
	case replacement.Name == "":
		return nil, errors.New("the Presence has no name")
	case len(found) == 0:
		return nil, fmt.Errorf("there is no Presence %s", name)
	case len(found) > 1:
		return nil, fmt.Errorf("there are %d Presences called %s. Set metadata.namespace", len(found), name)
	case specSection(found[0]) != specSection(replacement):
		return nil, fmt.Errorf("presence %s is about %s, and not about %s", name, specSection(found[0]), specSection(replacement))
	}
	return func(p *v1alpha1.Presence) error {
		if p.Namespace == found[0].Namespace && p.Name == found[0].Name {
			p.Spec = *replacement.Spec.DeepCopy()
		}
		return nil
	}, nil
}

// matchesName reports whether name is empty or names the Presence, with or without its namespace.
func matchesName(p *v1alpha1.Presence, name string) bool {
	return name == "" || name == p.Name || name == p.Namespace+"/"+p.Name
}

// specSection returns the top-level field that is set in the spec of a Presence: servers, nodes or clients.
func specSection(p *v1alpha1.Presence) string {
	switch {
	case p.Spec.Servers != nil:
		return "servers"
	case p.Spec.Nodes != nil:
		return "nodes"
	}
	return "clients"
}
