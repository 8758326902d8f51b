package released

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const repoRoot = "../.."

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// requireErrorWith fails the test unless a planted break has caused an error that names it.
func requireErrorWith(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got the error %v, want one with %q", err, want)
	}
}

// extractBaseline returns a directory with the files of the baseline.
func extractBaseline(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("runs the examples of the last release")
	}
	dir := t.TempDir()
	requireNoError(t, ExtractBaseline(repoRoot, dir))
	return dir
}

// reportBreak fails the test if an example has an error, unless the upgrade notes have the path of its file.
func reportBreak(t *testing.T, file string, problem error) {
	t.Helper()
	if problem == nil {
		return
	}
	notes, err := ReadUpgradeNotes(os.DirFS(repoRoot))
	if err != nil {
		t.Error(err)
	}
	if notes.Mention(file) {
		t.Logf("The upgrade notes announce this break of %s: %v", file, problem)
		return
	}
	t.Errorf("%s of release %s no longer works: %v\nUndo the change. If users gain from it, name `%[1]s` in an upgrade note in CHANGELOG.md.",
		file, BaselineVersion, problem)
}

func parseObjects(t *testing.T, text string) (objects []map[string]any) {
	t.Helper()
	decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(text))
	for {
		var object map[string]any
		err := decoder.Decode(&object)
		if errors.Is(err, io.EOF) {
			return objects
		}
		requireNoError(t, err)
		if len(object) > 0 {
			objects = append(objects, object)
		}
	}
}

// foreignGroups are the API groups of other products, whose CRDs the API server lacks.
var foreignGroups = []string{"argoproj.io", "helm.toolkit.fluxcd.io", "source.toolkit.fluxcd.io", "monitoring.coreos.com"}

// An apiServer has the CRDs of the working tree.
type apiServer struct {
	controlPlane *controlplane.ControlPlane
	client       client.Client
	// accepted has the objects that have passed, because most are the same with any values of the chart.
	accepted map[string]bool
}

func connect(t *testing.T) *apiServer {
	t.Helper()
	cp := controlplane.ForTest(t)
	c, err := client.New(cp.AdminConfig(), client.Options{})
	requireNoError(t, err)
	return &apiServer{cp, c, map[string]bool{}}
}

// validate creates objects in a dry run, with strict field validation.
func (s *apiServer) validate(t *testing.T, objects ...map[string]any) error {
	t.Helper()
	var problems []error
	for _, fields := range objects {
		object, key := (&unstructured.Unstructured{Object: fields}).DeepCopy(), fmt.Sprint(fields)
		if s.accepted[key] || slices.Contains(foreignGroups, object.GroupVersionKind().Group) {
			continue
		}
		if object.GetNamespace() == "" {
			object.SetNamespace(metav1.NamespaceDefault) // The client ignores it for objects without a namespace.
		}
		namespace := &corev1.Namespace{Name: object.GetNamespace()}
		requireNoError(t, client.IgnoreAlreadyExists(s.client.Create(t.Context(), namespace)))

		// The API server validates an object before it notices that the name is taken.
		err := client.IgnoreAlreadyExists(s.client.Create(t.Context(), object, client.DryRunAll, client.FieldValidation(metav1.FieldValidationStrict)))
		if meta.IsNoMatchError(err) && object.GetKind() == "MutatingAdmissionPolicy" {
			s.controlPlane.RequireKubernetes(t, "1.36")
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%s %s: %w", object.GetKind(), object.GetName(), err))
		}
		s.accepted[key] = err == nil
	}
	return errors.Join(problems...)
}
