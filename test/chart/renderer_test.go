package chart

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// Many tests render the chart with the same arguments, and most documents are the same with any arguments.
// Parsing YAML is slow under the race detector, so the tests share both results.
var (
	renderings      memo[string]
	parsedDocuments memo[*unstructured.Unstructured]
)

// memo computes the result for each key once. It is safe for concurrent use.
type memo[T any] struct{ results sync.Map }

func (m *memo[T]) get(key string, compute func() (T, error)) (T, error) {
	result, _ := m.results.LoadOrStore(key, sync.OnceValues(compute))
	return result.(func() (T, error))()
}

const (
	baseValues      = "--values=testdata/base.yaml"
	recommendedFile = "../../charts/rollcall/recommended.yaml"
)

// renderChart is like renderDefaults, but starts from baseValues: the full profile without optional features.
func renderChart(t *testing.T, args ...string) renderedObjects {
	t.Helper()
	return renderDefaults(t, append([]string{baseValues}, args...)...)
}

// renderDefaults runs `helm template` with additional arguments, and parses the output. The output must
// depend only on the arguments: use serverDryRunner for templates that look at the cluster.
func renderDefaults(t *testing.T, args ...string) renderedObjects {
	t.Helper()
	h := requireHelm(t)
	out, err := renderings.get(fmt.Sprintf("%q", args), func() (string, error) {
		return h.Template(t.Context(), args...)
	})
	if err != nil {
		t.Fatal(err)
	}
	return parseManifests(t, out)
}

// parseManifests returns the objects in a YAML stream. The caller may change them.
func parseManifests(t *testing.T, text string) renderedObjects {
	t.Helper()
	var all renderedObjects
	for document := range strings.SplitSeq("\n"+text, "\n---\n") {
		object, err := parsedDocuments.get(document, func() (*unstructured.Unstructured, error) {
			parsed := &unstructured.Unstructured{}
			return parsed, yaml.UnmarshalStrict([]byte(document), &parsed.Object)
		})
		if err != nil {
			t.Fatalf("%v in\n%s", err, document)
		}
		if len(object.Object) > 0 {
			all = append(all, object.DeepCopy())
		}
	}
	if len(all) == 0 {
		t.Fatal("found no objects")
	}
	return all
}
