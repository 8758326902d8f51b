package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/test/released"
)

// checkStoredAPIFields fails if a struct of v1alpha1 has lost a field that readers of recordings don't skip.
// Recordings have these fields under their Go names, and the list of stored names leaves them out.
func checkStoredAPIFields(old, current fs.FS) error {
	oldFields, err := readAPIFields(old)
	if err != nil {
		return err
	}
	currentFields, err := readAPIFields(current)
	if err != nil {
		return err
	}
	source, err := fs.ReadFile(current, storedNamesSource)
	if err != nil {
		return err
	}
	var lost []string
	// A struct can only go together with the field that has held it, so that field is reported.
	for _, owner := range slices.Sorted(maps.Keys(currentFields)) {
		for _, field := range difference(oldFields[owner], currentFields[owner]) {
			entry := regexp.MustCompile(fmt.Sprintf(`"v1alpha1\.%s":\s*\{[^}]*"%s"`, owner, field))
			if !entry.Match(source) {
				lost = append(lost, fmt.Sprintf(`"v1alpha1.%s": {%q},`, owner, field))
			}
		}
	}
	return errorWithLines("recordings of release "+released.BaselineVersion+" can have these fields, and would no longer open. "+
		"Restore them, or add them to RemovedFields in "+storedNamesSource, lost)
}

// readAPIFields returns the names of the exported fields of each struct in v1alpha1.
func readAPIFields(tree fs.FS) (map[string][]string, error) {
	files, err := fs.Glob(tree, "api/v1alpha1/*.go")
	if err != nil {
		return nil, err
	}
	fields := map[string][]string{}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := fs.ReadFile(tree, file)
		if err != nil {
			return nil, err
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for node := range ast.Preorder(syntax) {
			if spec, ok := node.(*ast.TypeSpec); ok {
				fields[spec.Name.Name] = exportedFields(spec.Type)
			}
		}
	}
	return fields, nil
}

func exportedFields(t ast.Expr) (names []string) {
	structType, ok := t.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range structType.Fields.List {
		for _, name := range field.Names {
			if name.IsExported() {
				names = append(names, name.Name)
			}
		}
	}
	return names
}
