package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"
)

var (
	metricPattern = regexp.MustCompile(`^rollcall_[a-z0-9_]*[a-z0-9]$`)
	// flagMethodPattern matches the methods of pflag that define a flag, such as DurationVarP.
	flagMethodPattern = regexp.MustCompile(`^((Bool|Bytes|Count|Duration|Float|Func|IP|Int|String|Text|Uint)\w*|VarP?F?)$`)
	flagNamePattern   = regexp.MustCompile(`^[a-z][a-z0-9-]+$`)
)

// readNames returns the names in a tree that users' manifests, scripts and dashboards can contain: the fields, enum
// values, columns and short names of the CRDs, the chart's values, commands, flags and metrics. Each begins with its
// kind.
func readNames(tree fs.FS) (names []string, err error) {
	err = fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		var parse func(file string, text []byte) ([]string, error)
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains([]string{".git", "bin", "dist", "docs", "hack", "test"}, file) || entry.Name() == "node_modules"):
			return fs.SkipDir
		case path.Dir(file) == "config/crd/bases":
			parse = crdNames
		case file == "charts/rollcall/values.yaml":
			parse = chartValueNames
		case path.Ext(file) == ".go" && !strings.HasSuffix(file, "_test.go"):
			parse = sourceNames
		default:
			return nil
		}
		text, err := fs.ReadFile(tree, file)
		if err != nil {
			return err
		}
		found, err := parse(file, text)
		if err != nil {
			return fmt.Errorf("reading %s: %w", file, err)
		}
		names = append(names, found...)
		return nil
	})
	return names, err
}

func crdNames(_ string, text []byte) (names []string, err error) {
	var crd apiextensionsv1.CustomResourceDefinition
	if err := yaml.Unmarshal(text, &crd); err != nil {
		return nil, err
	}
	kind := crd.Spec.Names.Kind
	for _, name := range slices.Concat([]string{crd.Name}, crd.Spec.Names.ShortNames, crd.Spec.Names.Categories) {
		names = append(names, "resource "+kind+" "+name)
	}
	for _, version := range crd.Spec.Versions {
		for _, column := range version.AdditionalPrinterColumns {
			names = append(names, "column "+kind+" "+column.Name)
		}
		for _, field := range version.SelectableFields {
			names = append(names, "selector "+kind+" "+strings.TrimPrefix(field.JSONPath, "."))
		}
		names = append(names, schemaNames("field "+version.Name+"."+kind, version.Schema.OpenAPIV3Schema)...)
	}
	return names, nil
}

func schemaNames(field string, schema *apiextensionsv1.JSONSchemaProps) []string {
	names := []string{field}
	for _, value := range schema.Enum {
		names = append(names, field+"="+string(value.Raw))
	}
	for name, property := range schema.Properties {
		names = append(names, schemaNames(field+"."+name, &property)...)
	}
	if schema.Items != nil {
		names = append(names, schemaNames(field+"[]", schema.Items.Schema)...)
	}
	if values := schema.AdditionalProperties; values != nil && values.Schema != nil {
		names = append(names, schemaNames(field+"[]", values.Schema)...)
	}
	return names
}

func chartValueNames(_ string, text []byte) ([]string, error) {
	var values map[string]any
	err := yaml.Unmarshal(text, &values)
	return keyPaths("chart value ", values), err
}

func keyPaths(prefix string, values map[string]any) (paths []string) {
	for key, value := range values {
		section, _ := value.(map[string]any)
		paths = append(append(paths, prefix+key), keyPaths(prefix+key+".", section)...)
	}
	return paths
}

// sourceNames finds metrics, commands and flags by their string literals, because building the programs of the
// release would take minutes. It knows the program of a flag, but not the subcommand.
func sourceNames(file string, text []byte) (names []string, err error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	dir, isProgram := strings.CutPrefix(file, "cmd/")
	program, _, _ := strings.Cut(dir, "/")
	for node := range ast.Preorder(syntax) {
		if name := stringLiteral(node); metricPattern.MatchString(name) {
			names = append(names, "metric "+name)
		}
		if name := commandName(node); isProgram && name != "" {
			names = append(names, "command "+program+" "+name)
		}
		if name := flagName(node); isProgram && name != "" {
			names = append(names, "flag "+program+" --"+name)
		}
	}
	return names, nil
}

// commandName returns the first word of the field Use of a cobra.Command, or "" for other nodes.
func commandName(node ast.Node) string {
	if field, ok := node.(*ast.KeyValueExpr); ok {
		if key, ok := field.Key.(*ast.Ident); ok && key.Name == "Use" {
			name, _, _ := strings.Cut(stringLiteral(field.Value), " ")
			return name
		}
	}
	return ""
}

// flagName returns the name of the flag that a call defines, or "" for other nodes.
func flagName(node ast.Node) string {
	call, ok := node.(*ast.CallExpr)
	if !ok || len(call.Args) < 3 {
		return ""
	}
	if method, ok := call.Fun.(*ast.SelectorExpr); !ok || !flagMethodPattern.MatchString(method.Sel.Name) {
		return ""
	}
	// The name is the first argument, or follows the variable.
	return flagNamePattern.FindString(cmp.Or(stringLiteral(call.Args[0]), stringLiteral(call.Args[1])))
}

// stringLiteral returns the value of a string literal, or "" for other nodes.
func stringLiteral(node ast.Node) string {
	literal, ok := node.(*ast.BasicLit)
	if !ok || literal.Kind != token.STRING {
		return ""
	}
	text, _ := strconv.Unquote(literal.Value) // can't fail: the parser has accepted the literal
	return text
}
