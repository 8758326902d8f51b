package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var metricNamePattern = regexp.MustCompile(`^rollcall_[a-z_]+[a-z]$`)

// metricsTable returns a table of the named metrics. The names are given without the prefix "rollcall_". Each
// description is taken from the string literal that follows the metric's name in the Go source.
func metricsTable(root string, names []string) (string, error) {
	help := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains([]string{"bin", "hack", "test", ".git"}, d.Name()) {
			return fs.SkipDir
		}
		if filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		name := ""
		ast.Inspect(file, func(n ast.Node) bool {
			literal, ok := n.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				return true
			}
			text, _ := strconv.Unquote(literal.Value) // can't fail: the parser has accepted the literal
			if name != "" && strings.HasSuffix(text, ".") {
				help[name] = text
			}
			name = metricNamePattern.FindString(text)
			return true
		})
		return nil
	})
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, name := range names {
		text, ok := help["rollcall_"+name]
		if !ok {
			return "", fmt.Errorf("there is no metric rollcall_%s", name)
		}
		rows = append(rows, []string{"`rollcall_" + name + "`", text})
	}
	return markdownTable([]string{"metric", "meaning"}, rows), nil
}
