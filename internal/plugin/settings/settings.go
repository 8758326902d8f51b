// Package settings applies a user's changes to the spec of a Presence, and validates the result as the API
// server would.
package settings

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// FieldAssignment is a new value for one field of a spec.
type FieldAssignment struct {
	path  []string
	value any
}

// ParseAssignment parses FIELD=VALUE, such as "servers.overload.answerTime=300ms".
func ParseAssignment(s string) (FieldAssignment, error) {
	path, text, ok := strings.Cut(s, "=")
	path = strings.TrimPrefix(strings.TrimSpace(path), "spec.")
	if !ok || path == "" {
		return FieldAssignment{}, fmt.Errorf("%q isn't FIELD=VALUE, such as servers.overload.answerTime=300ms", s)
	}
	assignment := FieldAssignment{path: strings.Split(path, ".")}
	if err := unmarshalYAML([]byte(text), &assignment.value); err != nil {
		return FieldAssignment{}, fmt.Errorf("the value of %s isn't valid: %w", path, err)
	}
	return assignment, nil
}

// unmarshalYAML decodes YAML or JSON. Integers stay integers, as the API server's validation requires.
func unmarshalYAML(text []byte, into any) error {
	raw, err := yaml.YAMLToJSON(text)
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, into)
}

// SpecSection returns the top-level section of the Presence spec that contains the assigned field: servers,
// nodes or clients.
func (s FieldAssignment) SpecSection() string { return s.path[0] }

// ApplyAssignments returns a copy of base with the assignments applied, defaulted and validated.
func ApplyAssignments(base v1alpha1.PresenceSpec, assignments []FieldAssignment) (*v1alpha1.PresenceSpec, error) {
	raw, err := json.Marshal(base)
	if err != nil {
		return nil, err
	}
	spec := map[string]any{}
	if err := json.Unmarshal(raw, &spec); err != nil {
		return nil, err
	}
	for _, s := range assignments {
		parent := spec
		for i, part := range s.path[:len(s.path)-1] {
			next, ok := parent[part].(map[string]any)
			if _, exists := parent[part]; exists && !ok {
				return nil, fmt.Errorf("%s has no fields, so %s can't be set", strings.Join(s.path[:i+1], "."), strings.Join(s.path, "."))
			}
			if !ok {
				next = map[string]any{}
				parent[part] = next
			}
			parent = next
		}
		if last := s.path[len(s.path)-1]; s.value == nil {
			delete(parent, last) // an empty value restores the default
		} else {
			parent[last] = s.value
		}
	}
	return defaultAndValidate(spec)
}

// ParsePresence reads a Presence from YAML or JSON.
func ParsePresence(text []byte) (*v1alpha1.Presence, error) {
	object := map[string]any{}
	if err := unmarshalYAML(text, &object); err != nil || object["kind"] != "Presence" {
		return nil, errors.New("this isn't a Presence, as kubectl get presence NAME -o yaml prints it")
	}
	fields, _ := object["spec"].(map[string]any)
	spec, err := defaultAndValidate(fields)
	if err != nil {
		return nil, err
	}
	presence := &v1alpha1.Presence{Spec: *spec}
	if metadata, ok := object["metadata"].(map[string]any); ok {
		presence.Namespace, _ = metadata["namespace"].(string)
		presence.Name, _ = metadata["name"].(string)
	}
	return presence, nil
}
