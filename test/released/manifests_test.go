package released

import (
	"maps"
	"os"
	"path"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/test/docs"
)

// A yamlExample is a document in a YAML file, or in a YAML block of a page.
type yamlExample struct {
	file   string
	fields map[string]any
}

func readYAMLExamples(t *testing.T, baseline string) (examples []yamlExample) {
	t.Helper()
	add := func(file, text string) {
		for _, fields := range parseObjects(t, text) {
			examples = append(examples, yamlExample{file, fields})
		}
	}
	texts, err := ReadUserDocs(os.DirFS(baseline))
	requireNoError(t, err)
	for _, file := range slices.Sorted(maps.Keys(texts)) {
		if path.Ext(file) == ".yaml" {
			add(file, texts[file])
		}
	}
	blocks, err := docs.ReadCodeBlocks(baseline)
	requireNoError(t, err)
	for _, b := range blocks {
		if b.Language == "yaml" {
			add(b.Page, b.Code)
		}
	}
	return examples
}

func (e yamlExample) hasAny(keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return e.fields[key] != nil })
}

func (e yamlExample) isValues() bool { return e.hasAny("profile", "controller", "server") }

// isForeign reports whether the example is a part of a pod, or the configuration of Alertmanager.
func (e yamlExample) isForeign() bool {
	spec, _ := e.fields["spec"].(map[string]any)
	return spec["containers"] != nil || e.hasAny("receivers")
}

// object returns the example as an object, or nil if it is none. It completes a part of a Presence.
func (e yamlExample) object() map[string]any {
	presence := map[string]any{"apiVersion": "rollcall.dev/v1alpha1", "kind": "Presence", "metadata": map[string]any{"name": "web"}}
	switch {
	case e.hasAny("kind"):
		return e.fields
	case e.isValues() || e.isForeign():
		return nil
	case e.hasAny("spec"):
		maps.Copy(presence, e.fields)
	default: // Any other example is a part of spec.servers. If it isn't, the API server refuses it.
		servers := map[string]any{"service": "web"}
		maps.Copy(servers, e.fields)
		presence["spec"] = map[string]any{"servers": servers}
	}
	return presence
}

func TestReleasedManifestsAreAccepted(t *testing.T) {
	examples, server := readYAMLExamples(t, extractBaseline(t)), connect(t)
	for _, e := range examples {
		if object := e.object(); object != nil {
			t.Run(e.file, func(t *testing.T) { reportBreak(t, e.file, server.validate(t, object)) })
		}
	}
	if len(server.accepted) < 30 {
		t.Errorf("only %d objects were tried", len(server.accepted))
	}

	t.Run("an unknown field is noticed", func(t *testing.T) {
		e := yamlExample{fields: map[string]any{"gone": true}}
		requireErrorWith(t, server.validate(t, e.object()), `unknown field "spec.servers.gone"`)
	})
}
