package released

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/rollcall-dev/rollcall/test/chart/helm"
)

const recommendedValues = "charts/rollcall/recommended.yaml"

// A rendering has the arguments for `helm template` that a file of the release shows.
type rendering struct {
	file string
	args []string
}

var (
	// helmCommandPattern matches a command, or arguments that a sentence tells the reader to add to one.
	helmCommandPattern = regexp.MustCompile("(?:helm (?:install|upgrade|template) |`--set )[^`|&\n]*")
	helmFlagPattern    = regexp.MustCompile(`(--set\S*|-f|--values|-n|--namespace|--api-versions|--show-only) "?([^\s"]+)`)
	placeholders       = strings.NewReplacer("$REPOSITORY", "registry.example/rollcall", "$TAG", "dev", "FAST", "fast", "\\\n", "")
)

// readHelmCommands returns the commands on the release's pages. A reader runs them in a new clone, so their files
// are those of the working tree.
func readHelmCommands(t *testing.T, baseline string) (all []rendering) {
	t.Helper()
	texts, err := ReadUserDocs(os.DirFS(baseline))
	requireNoError(t, err)
	for _, file := range slices.Sorted(maps.Keys(texts)) {
		for _, command := range helmCommandPattern.FindAllString(placeholders.Replace(texts[file]), -1) {
			var args []string
			for _, m := range helmFlagPattern.FindAllStringSubmatch(command, -1) {
				flag, value := m[1], m[2]
				if flag == "-f" || flag == "--values" {
					value = filepath.Join(repoRoot, value)
				}
				args = append(args, flag, value)
			}
			if len(args) == 0 {
				continue // The page only names the command.
			}
			if strings.Contains(command, "reuse-values") || strings.HasPrefix(command, "`") {
				args = append([]string{"-f", filepath.Join(baseline, recommendedValues)}, args...)
			}
			all = append(all, rendering{file, args})
		}
	}
	return all
}

// readValues returns the release's files and blocks with values, and the values in its examples for GitOps.
func readValues(t *testing.T, baseline string) []rendering {
	t.Helper()
	recommended := []string{"-f", filepath.Join(baseline, recommendedValues)}
	all := []rendering{{recommendedValues, recommended}}
	for _, e := range readYAMLExamples(t, baseline) {
		var args []string
		switch {
		case e.fields["kind"] == "Application":
			args = gitOpsArgs(t, e, "charts/rollcall", "spec.source.helm.valueFiles", "spec.source.helm.valuesObject")
		case e.fields["kind"] == "HelmRelease":
			args = gitOpsArgs(t, e, ".", "spec.chart.spec.valuesFiles", "spec.values")
		case e.hasAny("profile"): // These values replace the recommended ones.
			args = valuesArgs(t, e.fields)
		case e.isValues():
			args = slices.Concat(recommended, valuesArgs(t, e.fields))
		default:
			continue
		}
		all = append(all, rendering{e.file, args})
	}
	return all
}

// gitOpsArgs returns the arguments for an object that has values, and names files in a directory of the working tree.
func gitOpsArgs(t *testing.T, e yamlExample, dir, filesField, valuesField string) (args []string) {
	t.Helper()
	files, _, err := unstructured.NestedStringSlice(e.fields, strings.Split(filesField, ".")...)
	requireNoError(t, err)
	for _, file := range files {
		args = append(args, "-f", filepath.Join(repoRoot, dir, file))
	}
	values, _, err := unstructured.NestedMap(e.fields, strings.Split(valuesField, ".")...)
	requireNoError(t, err)
	return append(args, valuesArgs(t, values)...)
}

func valuesArgs(t *testing.T, values map[string]any) []string {
	t.Helper()
	text, err := json.Marshal(values)
	requireNoError(t, err)
	file := filepath.Join(t.TempDir(), "values.yaml")
	requireNoError(t, os.WriteFile(file, text, 0o644))
	return []string{"-f", file}
}

// validateChart renders the chart of the working tree, and validates the result.
func (s *apiServer) validateChart(t *testing.T, args ...string) error {
	t.Helper()
	h, err := helm.Find()
	requireNoError(t, err)
	// `helm install` would learn this from the API server.
	policy := schema.GroupKind{Group: "admissionregistration.k8s.io", Kind: "MutatingAdmissionPolicy"}
	if _, err := s.client.RESTMapper().RESTMapping(policy, "v1"); err == nil {
		args = slices.Concat(args, []string{"--api-versions", policy.Group + "/v1/" + policy.Kind})
	}
	manifests, err := h.Template(t.Context(), args...)
	if err == nil {
		err = s.validate(t, parseObjects(t, manifests)...)
	}
	if err != nil {
		return fmt.Errorf("with %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

func TestReleasedValuesAreAccepted(t *testing.T) {
	baseline, server := extractBaseline(t), connect(t)
	commands, values := readHelmCommands(t, baseline), readValues(t, baseline)
	if len(commands) < 10 || len(values) < 5 {
		t.Errorf("found only %d commands and %d sets of values", len(commands), len(values))
	}
	for _, r := range slices.Concat(commands, values) {
		t.Run(r.file, func(t *testing.T) { reportBreak(t, r.file, server.validateChart(t, r.args...)) })
	}

	t.Run("an unknown value is noticed", func(t *testing.T) {
		requireErrorWith(t, server.validateChart(t, "--set", "controller.gone=true"), "'gone' not allowed")
	})
}
