// Package settings applies a user's changes to the spec of a Presence, and validates the result as the API
// server would.
package settings

import (
	"errors"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"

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
		return FieldAssignment{}, fmt.Errorf("the value of %s isn't valid YAML (%w). Close its brackets, or put it in quotes", path, err)
	}
	return assignment, nil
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

// ParsePresence reads a Presence from YAML or JSON. The file may have objects of other kinds, too.
func ParsePresence(text []byte) (*v1alpha1.Presence, error) {
	documents, err := parseDocuments(text)
	if err != nil {
		return nil, err
	}
	found := findPresences(documents)
	switch {
	case len(found) == 0:
		return nil, errors.New("this isn't a Presence, as kubectl get presence NAME -o yaml prints it. It needs the line kind: Presence")
	case len(found) > 1:
		return nil, fmt.Errorf("the file has %d Presences, and a replay tries one. Put that one into a file of its own", len(found))
	}
	object := found[0]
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

// findPresences returns the Presences among decoded objects, and among the items of lists.
func findPresences(objects []any) (found []map[string]any) {
	for _, o := range objects {
		object, _ := o.(map[string]any)
		if items, isList := object["items"].([]any); isList {
			found = append(found, findPresences(items)...)
		} else if object["kind"] == "Presence" {
			found = append(found, object)
		}
	}
	return found
}
