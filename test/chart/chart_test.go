// Package chart tests charts/rollcall. A real API server checks the rendered objects. If the chart
// refuses values, its message must name the value to change.
//
// Tests that only render run in parallel. Those with the API server don't, because admission policies affect them all.
// Most tests that install or upgrade a release run only at the full size.
package chart

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
)

// releaseNamespace is the namespace that helm.Template renders the chart for.
const releaseNamespace = "rollcall-system"

var findHelmOnce = sync.OnceValues(helm.Find)

// requireHelm returns Helm, and skips the test with -short.
func requireHelm(t *testing.T) *helm.Helm {
	t.Helper()
	if testing.Short() {
		t.Skip("runs Helm")
	}
	h, err := findHelmOnce()
	if err != nil {
		t.Fatal(err)
	}
	return h
}

type renderedObjects []*unstructured.Unstructured

func (r renderedObjects) mustFind(t *testing.T, kind, name string) *unstructured.Unstructured {
	t.Helper()
	for _, o := range r {
		if o.GetKind() == kind && o.GetName() == name {
			return o
		}
	}
	t.Fatalf("there is no %s %s", kind, name)
	return nil
}

func (r renderedObjects) hasObject(kind, name string) bool {
	for _, o := range r {
		if o.GetKind() == kind && o.GetName() == name {
			return true
		}
	}
	return false
}

// podTemplate returns the pod template of an object, or nil if it has none.
func podTemplate(t *testing.T, o *unstructured.Unstructured) *corev1.PodTemplateSpec {
	t.Helper()
	path := []string{"spec", "template"}
	if o.GetKind() == "CronJob" {
		path = []string{"spec", "jobTemplate", "spec", "template"}
	}
	raw, ok, err := unstructured.NestedMap(o.Object, path...)
	if o.GetKind() == "Pod" {
		raw, ok, err = o.Object, true, nil
	}
	if err != nil {
		t.Fatal(err)
	}
	if !ok {
		return nil
	}
	return decodeObject[corev1.PodTemplateSpec](t, &unstructured.Unstructured{Object: raw})
}

// containerArgs returns the arguments of the first container in a workload's pods.
func (r renderedObjects) containerArgs(t *testing.T, kind, name string) []string {
	t.Helper()
	return podTemplate(t, r.mustFind(t, kind, name)).Spec.Containers[0].Args
}

// envValue returns an environment variable of the first container in a workload's pods.
func (r renderedObjects) envValue(t *testing.T, kind, name, variable string) string {
	t.Helper()
	for _, e := range podTemplate(t, r.mustFind(t, kind, name)).Spec.Containers[0].Env {
		if e.Name == variable {
			return e.Value
		}
	}
	t.Fatalf("%s has no %s", name, variable)
	return ""
}

func flagValue(t *testing.T, args []string, name string) string {
	t.Helper()
	for _, a := range args {
		if v, ok := strings.CutPrefix(a, "--"+name+"="); ok {
			return v
		}
	}
	t.Fatalf("there is no --%s in %q", name, args)
	return ""
}

// writeValuesFile writes a values file, and returns its path.
func writeValuesFile(t *testing.T, text string) string {
	t.Helper()
	name := fmt.Sprintf("%s/values.yaml", t.TempDir())
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return strconv.Quote(name) // Helm splits paths at commas, and the directory has the test's name
}
