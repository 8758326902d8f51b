// Package settings changes the spec of a Presence as people write it, and checks the result as the API server would.
package settings

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Set is a new value for one field of a spec.
type Set struct {
	path  []string
	value any
}

// ParseSet reads "servers.overload.answerTime=300ms".
func ParseSet(s string) (Set, error) {
	path, text, ok := strings.Cut(s, "=")
	path = strings.TrimPrefix(strings.TrimSpace(path), "spec.")
	if !ok || path == "" {
		return Set{}, fmt.Errorf("%q isn't FIELD=VALUE, such as servers.overload.answerTime=300ms", s)
	}
	set := Set{path: strings.Split(path, ".")}
	if err := read([]byte(text), &set.value); err != nil {
		return Set{}, fmt.Errorf("the value of %s isn't valid: %w", path, err)
	}
	return set, nil
}

// read reads YAML or JSON. Whole numbers stay whole, as the API server needs them.
func read(text []byte, into any) error {
	raw, err := yaml.YAMLToJSON(text)
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, into)
}

// Subject is the kind of Presence that has the field: servers, nodes or clients.
func (s Set) Subject() string { return s.path[0] }

// Apply returns a spec with new values.
func Apply(to v1alpha1.PresenceSpec, all []Set) (*v1alpha1.PresenceSpec, error) {
	raw, err := json.Marshal(to)
	if err != nil {
		return nil, err
	}
	spec := map[string]any{}
	if err := json.Unmarshal(raw, &spec); err != nil {
		return nil, err
	}
	for _, s := range all {
		into := spec
		for i, part := range s.path[:len(s.path)-1] {
			next, ok := into[part].(map[string]any)
			if _, exists := into[part]; exists && !ok {
				return nil, fmt.Errorf("%s has no fields, so %s can't be set", strings.Join(s.path[:i+1], "."), strings.Join(s.path, "."))
			}
			if !ok {
				next = map[string]any{}
				into[part] = next
			}
			into = next
		}
		if last := s.path[len(s.path)-1]; s.value == nil {
			delete(into, last) // back to the default
		} else {
			into[last] = s.value
		}
	}
	return check(spec)
}

// ParsePresence reads a Presence from YAML or JSON.
func ParsePresence(text []byte) (*v1alpha1.Presence, error) {
	object := map[string]any{}
	if err := read(text, &object); err != nil || object["kind"] != "Presence" {
		return nil, errors.New("this isn't a Presence, as kubectl get presence NAME -o yaml prints it")
	}
	fields, _ := object["spec"].(map[string]any)
	spec, err := check(fields)
	if err != nil {
		return nil, err
	}
	made := &v1alpha1.Presence{Spec: *spec}
	if of, ok := object["metadata"].(map[string]any); ok {
		made.Namespace, _ = of["namespace"].(string)
		made.Name, _ = of["name"].(string)
	}
	return made, nil
}
