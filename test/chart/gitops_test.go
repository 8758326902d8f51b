package chart

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

func readDocsFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// exampleField returns the field at a path such as spec.values.
func exampleField(t *testing.T, o *unstructured.Unstructured, path string) any {
	t.Helper()
	value, isSet, err := unstructured.NestedFieldNoCopy(o.Object, strings.Split(path, ".")...)
	if !isSet {
		t.Fatalf("the %s has no %s (%v)", o.GetKind(), path, err)
	}
	return value
}

// exampleValueFlags returns Helm's flags for the inline values of an example.
func exampleValueFlags(t *testing.T, inline any) []string {
	t.Helper()
	text, err := yaml.Marshal(inline)
	if err != nil {
		t.Fatal(err)
	}
	return []string{"-f", writeValuesFile(t, string(text))}
}

func TestGitOpsExamplesRenderTheSameObjectsWithoutACluster(t *testing.T) {
	t.Parallel()
	app := parseManifests(t, readDocsFile(t, "examples/gitops/argocd-application.yaml")).mustFind(t, "Application", "rollcall")
	argo := exampleValueFlags(t, exampleField(t, app, "spec.source.helm.valuesObject"))
	release := parseManifests(t, readDocsFile(t, "examples/gitops/flux.yaml")).mustFind(t, "HelmRelease", "rollcall")
	flux := exampleValueFlags(t, exampleField(t, release, "spec.values"))

	want := renderDefaults(t, argo...)
	if got := want.features(t); got != "small"+allForTheLabel {
		t.Errorf("the installation has %q", got)
	}
	for name, flags := range map[string][]string{
		"Flux":                         flux,
		"a value of the full profile":  slices.Concat(argo, []string{"--set", "etcd.members=5"}),
		"an upgrade with cert-manager": slices.Concat(argo, []string{"--is-upgrade", "--api-versions", "cert-manager.io/v1"}),
	} {
		if !reflect.DeepEqual(renderDefaults(t, flags...), want) {
			t.Errorf("%s gives other objects than Argo CD's first sync", name)
		}
	}
	for _, o := range want {
		if text, err := o.MarshalJSON(); err != nil || len(text) > validation.TotalAnnotationSizeLimitB {
			t.Errorf("%s %s needs Argo CD's option ServerSideApply: it has %d bytes (%v)", o.GetKind(), o.GetName(), len(text), err)
		}
	}
}

func TestDocumentedValuesRemovePrivileges(t *testing.T) {
	_, section, _ := strings.Cut(readDocsFile(t, "install.md"), "## Fewer privileges")
	files := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(files) != 2 {
		t.Fatalf("the section has %d values files, want one without handover and one without the severer", len(files))
	}
	if podTemplate(t, renderDefaults(t, "-f", writeValuesFile(t, files[0][1])).mustFind(t, "DaemonSet", "rollcall-sever")).Spec.HostPID {
		t.Error("the severer has hostPID without handover")
	}

	const namespace = "unprivileged"
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, namespace)
	for _, o := range renderDefaults(t, "-f", writeValuesFile(t, files[1][1]), "--set", "profile=small,priorityClass.create=false") {
		if template := podTemplate(t, o); template != nil {
			pod := &corev1.Pod{Name: o.GetName(), Spec: template.Spec}
			if _, err := c.clientset.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
				t.Errorf("%s %s: %v", o.GetKind(), o.GetName(), err)
			}
		}
	}
}
