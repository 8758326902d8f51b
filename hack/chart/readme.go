package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"sigs.k8s.io/yaml"
)

const (
	chartReadmePath   = "charts/rollcall/README.md"
	valuesBeginMarker = "<!-- begin values: written by hack/chart -->\n"
	valuesEndMarker   = "<!-- end values -->\n"
)

// documentedValue is a row in the README's table of Helm values.
type documentedValue struct{ name, defaultValue, description string }

// generateReadme replaces the table of values in the chart's README.
func generateReadme(_ context.Context, t *generatedFiles) error {
	source, err := t.readFile(valuesPath)
	if err != nil {
		return err
	}
	values, err := parseDocumentedValues(string(source))
	if err != nil {
		return err
	}
	text, err := t.readFile(chartReadmePath)
	if err != nil {
		return err
	}
	before, rest, ok := bytes.Cut(text, []byte(valuesBeginMarker))
	_, after, ok2 := bytes.Cut(rest, []byte(valuesEndMarker))
	if !ok || !ok2 {
		return fmt.Errorf("%s has no place for the values: %q to %q", chartReadmePath, valuesBeginMarker, valuesEndMarker)
	}
	var out bytes.Buffer
	out.Write(before)
	out.WriteString(valuesBeginMarker + "| value | default | |\n|---|---|---|\n")
	for _, v := range values {
		fmt.Fprintf(&out, "| `%s` | `%s` | %s |\n", v.name, v.defaultValue, strings.ReplaceAll(v.description, "|", `\|`))
	}
	out.WriteString(valuesEndMarker)
	out.Write(after)
	t.addFile(chartReadmePath, out.Bytes())
	return nil
}

// parseDocumentedValues returns all values with their comments, which begin with "--". A value without such a
// comment is an error.
func parseDocumentedValues(source string) ([]documentedValue, error) {
	var tree map[string]any
	if err := yaml.Unmarshal([]byte(source), &tree); err != nil {
		return nil, err
	}
	var values []documentedValue
	var path []string
	text, valueIndent := "", -1 // valueIndent is the indent of the last documented value; deeper lines belong to that value's default
	for n, line := range strings.Split(source, "\n") {
		trimmed := strings.TrimSpace(line)
		if comment, ok := strings.CutPrefix(trimmed, "# -- "); ok {
			text = comment
			continue
		}
		if trimmed == "" || strings.HasPrefix(trimmed, "#") {
			continue
		}
		indent := (len(line) - len(strings.TrimLeft(line, " "))) / 2
		if valueIndent >= 0 && indent > valueIndent {
			continue
		}
		valueIndent = -1
		key, inline, ok := strings.Cut(trimmed, ":")
		if !ok || indent > len(path) {
			return nil, fmt.Errorf("values.yaml:%d is not understood: %q", n+1, line)
		}
		path = append(path[:indent], key)
		if text == "" {
			if strings.TrimSpace(inline) != "" {
				return nil, fmt.Errorf("values.yaml:%d: %s has no comment that begins with --", n+1, strings.Join(path, "."))
			}
			continue
		}
		defaultValue, err := json.Marshal(valueAtPath(tree, path))
		if err != nil {
			return nil, err
		}
		values = append(values, documentedValue{strings.Join(path, "."), string(defaultValue), text})
		text, valueIndent = "", indent
	}
	return values, nil
}

func valueAtPath(tree map[string]any, path []string) any {
	var v any = tree
	for _, key := range path {
		v = v.(map[string]any)[key]
	}
	return v
}
