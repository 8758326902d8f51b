package adopter

import (
	"context"
	"fmt"
	"io"

	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// printManifestPatches prints the patches for the user's manifests. It changes nothing.
func (a *Adopter) printManifestPatches(ctx context.Context, name string) error {
	state, err := a.readState(ctx, name)
	if err != nil {
		return err
	}
	patches, notes, err := adoption.ManifestPatches(state, a.Options)
	if err != nil {
		return output.Failuref("%w", err)
	}
	for _, n := range notes {
		fmt.Fprintln(a.Stderr, "note: "+n)
	}
	if a.PatchFormat == "kustomize" {
		return printKustomization(a.Stdout, patches)
	}
	for i, m := range patches {
		if i > 0 {
			fmt.Fprintln(a.Stdout, "---")
		}
		text, err := patchToYAML(m, a.Namespace)
		if err != nil {
			return err
		}
		fmt.Fprint(a.Stdout, text)
	}
	return nil
}

// patchToYAML returns a patch as a YAML document. The namespace can be empty.
func patchToYAML(m adoption.ManifestPatch, namespace string) (string, error) {
	metadata, _ := m.Patch["metadata"].(map[string]any) // only the patch of a pod has metadata
	if metadata == nil {
		metadata = map[string]any{}
	}
	metadata["name"] = m.Object.Name
	if namespace != "" {
		metadata["namespace"] = namespace
	}
	object := map[string]any{"apiVersion": m.Object.Kind.GroupVersion().String(), "kind": m.Object.Kind.Kind, "metadata": metadata}
	if spec, ok := m.Patch["spec"]; ok {
		object["spec"] = spec
	}
	raw, err := yaml.Marshal(object)
	if err != nil {
		return "", output.Failure{Err: err}
	}
	return string(raw), nil
}

// printKustomization prints the patches in the format of a kustomization.yaml. It omits the namespace from
// each patch target, because kustomize may set the namespace later.
func printKustomization(w io.Writer, patches []adoption.ManifestPatch) error {
	type patch struct {
		Patch  string            `json:"patch"`
		Target map[string]string `json:"target"`
	}
	var file struct {
		Patches []patch `json:"patches"`
	}
	for _, m := range patches {
		text, err := patchToYAML(m, "")
		if err != nil {
			return err
		}
		file.Patches = append(file.Patches, patch{text, map[string]string{"kind": m.Object.Kind.Kind, "name": m.Object.Name}})
	}
	return output.Print(w, "yaml", file)
}
