package main

import (
	"context"
	"fmt"
	"io"

	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// manifests prints the patches for the user's manifests. It changes nothing.
func (p *plugin) manifests(ctx context.Context, c *adopter, name, format string, o adoption.Options) error {
	state, err := c.adoptable(ctx, name)
	if err != nil {
		return err
	}
	all, notes, err := adoption.ManifestPatches(state, o)
	if err != nil {
		return fail("%w", err)
	}
	for _, n := range notes {
		fmt.Fprintln(p.err, "note: "+n)
	}
	if format == "kustomize" {
		return kustomization(p.out, all)
	}
	for i, m := range all {
		if i > 0 {
			fmt.Fprintln(p.out, "---")
		}
		text, err := document(m, c.namespace)
		if err != nil {
			return err
		}
		fmt.Fprint(p.out, text)
	}
	return nil
}

// document returns a patch as a YAML document. The namespace can be empty.
func document(m adoption.ManifestPatch, namespace string) (string, error) {
	metadata, _ := m.Patch["metadata"].(map[string]any) // set only for a pod
	if metadata == nil {
		metadata = map[string]any{}
	}
	metadata["name"] = m.Object.Name
	if namespace != "" {
		metadata["namespace"] = namespace
	}
	whole := map[string]any{"apiVersion": m.Object.Kind.GroupVersion().String(), "kind": m.Object.Kind.Kind, "metadata": metadata}
	if spec, ok := m.Patch["spec"]; ok {
		whole["spec"] = spec
	}
	raw, err := yaml.Marshal(whole)
	if err != nil {
		return "", failure{err}
	}
	return string(raw), nil
}

// kustomization prints the patches for a kustomization.yaml. The targets have no namespace, because
// kustomize may set it later.
func kustomization(w io.Writer, all []adoption.ManifestPatch) error {
	type patch struct {
		Patch  string            `json:"patch"`
		Target map[string]string `json:"target"`
	}
	var file struct {
		Patches []patch `json:"patches"`
	}
	for _, m := range all {
		text, err := document(m, "")
		if err != nil {
			return err
		}
		file.Patches = append(file.Patches, patch{text, map[string]string{"kind": m.Object.Kind.Kind, "name": m.Object.Name}})
	}
	return (&output{format: "yaml"}).print(w, file)
}
