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

// Object identifies an object in the namespace of the Service.
type Object struct {
	Kind schema.GroupVersionKind
	Name string
	// UID distinguishes it from a later object with the same name.
	UID types.UID
}

// String returns the object as kubectl writes it.
func (o Object) String() string {
	kind := strings.ToLower(o.Kind.Kind)
	if o.Kind.Group != "" {
		kind += "." + o.Kind.Group
	}
	return kind + "/" + o.Name
}

// Change contains the changes of one object. They are made in one request.
type Change struct {
	Object Object
	Edits  []Edit
}

// Edit changes one field. From and To are its values as in JSON, or nil if the field doesn't exist. In a list,
// such as the containers of a pod, Path has the name of the element.
type Edit struct {
	Path     []string
	From, To any
}

// Patch returns a JSON merge patch for the object in its current version. It returns nil if the
// change is made already, and an error if a field has another value than expected.
func (c Change) Patch(now *unstructured.Unstructured) ([]byte, error) {
	if now.GetUID() != c.Object.UID {
		return nil, fmt.Errorf("%s was recreated in the meantime", c.Object)
	}
	patch := map[string]any{}
	for _, e := range c.Edits {
		switch is := field(now.Object, e.Path...); {
		case reflect.DeepEqual(is, e.To):
			continue
		case !reflect.DeepEqual(is, e.From):
			return nil, fmt.Errorf("%s of %s has changed to %v in the meantime", e.name(), c.Object, is)
		}
		if err := merge(patch, now.Object, e.To, e.Path...); err != nil {
			return nil, err
		}
	}
	if len(patch) == 0 {
		return nil, nil
	}
	if err := set(patch, now.GetResourceVersion(), "metadata", "resourceVersion"); err != nil {
		return nil, err
	}
	return json.Marshal(patch)
}

// field returns the value at a path, or nil.
func field(of any, path ...string) any {
	for _, name := range path {
		switch in := of.(type) {
		case map[string]any:
			of = in[name]
		case []any:
			of = element(in, name)
		default:
			return nil
		}
	}
	return of
}

// element returns the element of a list with a name, or nil.
func element(of []any, name string) any {
	for _, e := range of {
		if in, ok := e.(map[string]any); ok && in["name"] == name {
			return in
		}
	}
	return nil
}

// merge sets the value at a path of a merge patch. Such a patch can only replace a list as a whole, so it gets
// a copy of the list as it is now.
func merge(patch, now map[string]any, value any, path ...string) error {
	for i, name := range path[:len(path)-1] {
		list, ok := field(now, path[:i+1]...).([]any)
		if !ok {
			continue
		}
		copied, ok := field(patch, path[:i+1]...).([]any)
		if !ok {
			copied = runtime.DeepCopyJSONValue(list).([]any)
			if err := set(patch, copied, path[:i+1]...); err != nil {
				return err
			}
		}
		in, ok := element(copied, path[i+1]).(map[string]any)
		if !ok {
			return fmt.Errorf("%s has no element %s", name, path[i+1])
		}
		if value == nil {
			delete(in, path[i+2])
			return nil
		}
		return set(in, value, path[i+2:]...)
	}
	return set(patch, value, path...)
}

// set sets the value at a path.
func set(into map[string]any, value any, path ...string) error {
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

// name returns the path of the field as a user would write it.
func (e Edit) name() string {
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
				if e.From != nil {
					fmt.Fprintf(&b, "     - %s: %s\n", e.name(), quoted(e.From))
				}
				if e.To != nil {
					fmt.Fprintf(&b, "     + %s: %s\n", e.name(), quoted(e.To))
				}
			}
		}
	}
	return b.String()
}

func quoted(v any) string {
	switch v := v.(type) {
	case string:
		return strconv.Quote(v)
	case map[string]any:
		text, _ := json.Marshal(v)
		return string(text)
	}
	return fmt.Sprint(v)
}

// Await says what to wait for after a step.
type Await int

// Nothing: don't wait. Observed: wait until the workload's controller has seen the change.
// RolledOut: wait until all pods have the new template and are ready. Spread: wait a few seconds,
// because no status shows whether Kubernetes has seen the change.
const (
	Nothing Await = iota
	Observed
	RolledOut
	Spread
)

// Met reports whether an object shows what Await waits for. generation is its generation after the
// change.
func (a Await) Met(now *unstructured.Unstructured, generation int64) bool {
	if a == Nothing || a == Spread {
		return true
	}
	number := func(path ...string) int64 {
		v, _, _ := unstructured.NestedFieldNoCopy(now.Object, path...)
		n, _ := strconv.ParseInt(fmt.Sprint(v), 10, 64) // the generation of a Rollout is a string
		return n
	}
	word := func(path ...string) string {
		s, _, _ := unstructured.NestedString(now.Object, path...)
		return s
	}
	switch {
	case number("status", "observedGeneration") < generation:
		return false
	case a == Observed:
		return true
	case now.GetKind() == "Deployment":
		want := number("spec", "replicas")
		return number("status", "updatedReplicas") == want && number("status", "availableReplicas") == want && number("status", "replicas") == want
	case now.GetKind() == RolloutKind.Kind:
		want := int64(1) // Argo's default
		if _, set, _ := unstructured.NestedFieldNoCopy(now.Object, "spec", "replicas"); set {
			want = number("spec", "replicas")
		}
		return word("status", "stableRS") == word("status", "currentPodHash") && number("status", "updatedReplicas") == want && number("status", "availableReplicas") == want
	case now.GetKind() == "StatefulSet":
		return word("status", "currentRevision") == word("status", "updateRevision") && number("status", "readyReplicas") == number("spec", "replicas")
	default:
		want := number("status", "desiredNumberScheduled")
		return number("status", "updatedNumberScheduled") == want && number("status", "numberAvailable") == want
	}
}
