package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Change changes a Presence, or leaves it as it is.
type Change func(*v1alpha1.Presence) error

// Fields returns a Change that sets fields of the Presences that have them. If several Presences have a
// field, name ("namespace/name", or only the name) chooses one.
func Fields(presences []*v1alpha1.Presence, all []Set, name string) (Change, error) {
	var chosen []string
	for _, s := range all {
		var found []string
		for _, p := range presences {
			if called(p, name) && subject(p) == s.Subject() {
				found = append(found, p.Namespace+"/"+p.Name)
			}
		}
		switch {
		case !slices.Contains([]string{"servers", "nodes", "clients"}, s.Subject()):
			return nil, fmt.Errorf("unknown field %s: it begins with servers, nodes or clients, such as servers.overload.answerTime", strings.Join(s.path, "."))
		case len(found) == 0 && name != "":
			return nil, fmt.Errorf("there is no Presence %s of %s", name, s.Subject())
		case len(found) == 0:
			return nil, fmt.Errorf("there is no Presence of %s", s.Subject())
		case len(found) > 1:
			return nil, fmt.Errorf("there are %d Presences of %s. Choose one with --presence: %s", len(found), s.Subject(), strings.Join(found, ", "))
		}
		chosen = append(chosen, found...)
	}
	return func(p *v1alpha1.Presence) error {
		var mine []Set
		for i, s := range all {
			if chosen[i] == p.Namespace+"/"+p.Name {
				mine = append(mine, s)
			}
		}
		if len(mine) == 0 {
			return nil
		}
		spec, err := Apply(p.Spec, mine)
		if err == nil {
			p.Spec = *spec
		}
		return err
	}, nil
}

// Whole returns a Change that replaces the spec of the Presence with the same name.
func Whole(presences []*v1alpha1.Presence, by *v1alpha1.Presence) (Change, error) {
	name := strings.TrimPrefix(by.Namespace+"/"+by.Name, "/")
	var found []*v1alpha1.Presence
	for _, p := range presences {
		if called(p, name) {
			found = append(found, p)
		}
	}
	switch {
	case by.Name == "":
		return nil, errors.New("the Presence has no name")
	case len(found) == 0:
		return nil, fmt.Errorf("there is no Presence %s", name)
	case len(found) > 1:
		return nil, fmt.Errorf("there are %d Presences called %s. Set metadata.namespace", len(found), name)
	case subject(found[0]) != subject(by):
		return nil, fmt.Errorf("presence %s is about %s, and not about %s", name, subject(found[0]), subject(by))
	}
	return func(p *v1alpha1.Presence) error {
		if p.Namespace == found[0].Namespace && p.Name == found[0].Name {
			p.Spec = *by.Spec.DeepCopy()
		}
		return nil
	}, nil
}

// called tells whether name is the name of the Presence. It can be with or without the namespace.
func called(p *v1alpha1.Presence, name string) bool {
	return name == "" || name == p.Name || name == p.Namespace+"/"+p.Name
}

// subject is the field of the spec that a Presence has.
func subject(p *v1alpha1.Presence) string {
	switch {
	case p.Spec.Servers != nil:
		return "servers"
	case p.Spec.Nodes != nil:
		return "nodes"
	}
	return "clients"
}
