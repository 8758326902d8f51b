package adoption

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// ObjectRef identifies an object in the namespace of the Service.
type ObjectRef struct {
	Kind schema.GroupVersionKind
	Name string
	// UID distinguishes the object from a later one with the same name.
	UID types.UID
}

// String returns the reference in kubectl's notation, such as deployment.apps/web.
func (o ObjectRef) String() string {
	kind := strings.ToLower(o.Kind.Kind)
	if o.Kind.Group != "" {
		kind += "." + o.Kind.Group
	}
	return kind + "/" + o.Name
}

// ObjectChange contains the changes of one object. They are made in one request.
type ObjectChange struct {
	Object ObjectRef
	Edits  []FieldEdit
}

// FieldEdit is a change of one field of an object. OldValue and NewValue are JSON values, where nil means
// that the field is absent. Within a list, such as a pod's containers, Path identifies an element by its
// name.
type FieldEdit struct {
	Path               []string
	OldValue, NewValue any
}

// MergePatch returns a JSON merge patch for the current version of the object. It returns nil if the change
// is already applied, and an error if a field has an unexpected value.
func (c ObjectChange) MergePatch(current *unstructured.Unstructured) ([]byte, error) {
	if current.GetUID() != c.Object.UID {
		return nil, fmt.Errorf("%s was recreated in the meantime", c.Object)
	}
	patch := map[string]any{}
	for _, e := range c.Edits {
		switch value := nestedField(current.Object, e.Path...); {
		case reflect.DeepEqual(value, e.NewValue):
			continue
		case !reflect.DeepEqual(value, e.OldValue):
			return nil, fmt.Errorf("%s of %s has changed to %v in the meantime", e.fieldPath(), c.Object, value)
		}
		if err := setInMergePatch(patch, current.Object, e.NewValue, e.Path...); err != nil {
			return nil, err
		}
	}
	if len(patch) == 0 {
		return nil, nil
	}
	if err := setNestedField(patch, current.GetResourceVersion(), "metadata", "resourceVersion"); err != nil {
		return nil, err
	}
	return json.Marshal(patch)
}

// nestedField returns the value at a path, or nil.
func nestedField(value any, path ...string) any {
	for _, name := range path {
		switch container := value.(type) {
		case map[string]any:
			value = container[name]
		case []any:
			value = elementByName(container, name)
		default:
			return nil
		}
	}
	return value
}

// elementByName returns the list element whose "name" field is name, or nil.
func elementByName(list []any, name string) any {
	for _, e := range list {
		if fields, ok := e.(map[string]any); ok && fields["name"] == name {
			return fields
		}
	}
	return nil
}

// setInMergePatch sets the value at a path in a JSON merge patch. If the path leads through a list, it first
// copies the current list into the patch, because a merge patch can only replace whole lists.
func setInMergePatch(patch, current map[string]any, value any, path ...string) error {
	for i, name := range path[:len(path)-1] {
		list, ok := nestedField(current, path[:i+1]...).([]any)
		if !ok {
			continue
		}
		copied, ok := nestedField(patch, path[:i+1]...).([]any)
		if !ok {
			copied = runtime.DeepCopyJSONValue(list).([]any)
			if err := setNestedField(patch, copied, path[:i+1]...); err != nil {
				return err
			}
		}
		item, ok := elementByName(copied, path[i+1]).(map[string]any)
		if !ok {
			return fmt.Errorf("%s has no element %s", name, path[i+1])
		}
		if value == nil {
			delete(item, path[i+2])
			return nil
		}
		return setNestedField(item, value, path[i+2:]...)
	}
	return setNestedField(patch, value, path...)
}

// setNestedField sets the value at a path, and creates missing parent objects.
func setNestedField(into map[string]any, value any, path ...string) error {
	for _, name := range path[:len(path)-1] {
		next, ok := into[name].(map[string]any)
		if !ok {
			if into[name] != nil {
				return fmt.Errorf("%s is both a value and an object", strings.Join(path, "."))
			}
			next = map[string]any{}
			into[name] = next
		}
		into = next
	}
	into[path[len(path)-1]] = value
	return nil
}

// fieldPath returns the path of the field as a user would write it.
func (e FieldEdit) fieldPath() string {
	var b strings.Builder
	for i, s := range e.Path {
		switch {
		case strings.ContainsAny(s, "./"):
			fmt.Fprintf(&b, "[%q]", s)
		case i > 0:
			b.WriteString("." + s)
		default:
			b.WriteString(s)
		}
	}
	return b.String()
}

// Diff returns the plan as text for the user.
func (p Plan) Diff() string {
	var b strings.Builder
	for i, s := range p.Steps {
		fmt.Fprintf(&b, "%d. %s\n", i+1, s.Title)
		for _, c := range s.Changes {
			fmt.Fprintf(&b, "   %s\n", c.Object)
			for _, e := range c.Edits {
				if e.OldValue != nil {
					fmt.Fprintf(&b, "     - %s: %s\n", e.fieldPath(), formatValue(e.OldValue))
				}
				if e.NewValue != nil {
					fmt.Fprintf(&b, "     + %s: %s\n", e.fieldPath(), formatValue(e.NewValue))
				}
			}
		}
	}
	return b.String()
}

func formatValue(v any) string {
	switch v := v.(type) {
	case string:
		return strconv.Quote(v)
	case map[string]any:
		text, _ := json.Marshal(v)
		return string(text)
	}
	return fmt.Sprint(v)
}

// WaitCondition is the condition to wait for after a step.
type WaitCondition int

// WaitObservedGeneration waits until the workload's controller has seen the change. WaitRolledOut waits until all pods
// have the new template and are ready. WaitFixedDelay waits a few seconds, for changes where no status shows
// whether Kubernetes has seen them.
const (
	NoWait WaitCondition = iota
	WaitObservedGeneration
	WaitRolledOut
	WaitFixedDelay
)

// IsMet reports whether the current object fulfils the condition. generation is the object's generation after
// the change.
func (a WaitCondition) IsMet(current *unstructured.Unstructured, generation int64) bool {
	if a == NoWait || a == WaitFixedDelay {
		return true
	}
	intField := func(path ...string) int64 {
		v, _, _ := unstructured.NestedFieldNoCopy(current.Object, path...)
		n, _ := strconv.ParseInt(fmt.Sprint(v), 10, 64) // a Rollout's observedGeneration is a string
		return n
	}
	stringField := func(path ...string) string {
		s, _, _ := unstructured.NestedString(current.Object, path...)
		return s
	}
	switch {
	case intField("status", "observedGeneration") < generation:
		return false
	case a == WaitObservedGeneration:
		return true
	case current.GetKind() == "Deployment":
		want := intField("spec", "replicas")
		return intField("status", "updatedReplicas") == want && intField("status", "availableReplicas") == want && intField("status", "replicas") == want
	case current.GetKind() == RolloutKind.Kind:
		want := int64(1) // Argo's default number of replicas
		if _, found, _ := unstructured.NestedFieldNoCopy(current.Object, "spec", "replicas"); found {
			want = intField("spec", "replicas")
		}
		return stringField("status", "stableRS") == stringField("status", "currentPodHash") &&
			intField("status", "updatedReplicas") == want && intField("status", "availableReplicas") == want
	case current.GetKind() == "StatefulSet":
		return stringField("status", "currentRevision") == stringField("status", "updateRevision") &&
			intField("status", "readyReplicas") == intField("spec", "replicas")
	default:
		want := intField("status", "desiredNumberScheduled")
		return intField("status", "updatedNumberScheduled") == want && intField("status", "numberAvailable") == want
	}
}
