package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"time"
)

// timePackageStub is a minimal source of package time, which is enough to type-check constants that are
// durations.
const timePackageStub = `package time
type Duration int64
const (
	Nanosecond  Duration = 1
	Microsecond          = 1000 * Nanosecond
	Millisecond          = 1000 * Microsecond
	Second               = 1000 * Millisecond
	Minute               = 60 * Second
	Hour                 = 60 * Minute
)`

// timeOnlyImporter is an importer that provides only package time.
type timeOnlyImporter struct{ fileSet *token.FileSet }

func (i timeOnlyImporter) Import(path string) (*types.Package, error) {
	if path != "time" {
		return nil, errors.New("not needed")
	}
	file, err := parser.ParseFile(i.fileSet, "time.go", timePackageStub, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	return new(types.Config).Check(path, i.fileSet, []*ast.File{file}, nil)
}

// limitsTable lists the named constants of a package, with their comments.
func limitsTable(root string, args []string) (string, error) {
	if len(args) < 2 {
		return "", errors.New("a directory and constants are needed")
	}
	set := token.NewFileSet()
	names, err := filepath.Glob(filepath.Join(root, args[0], "*.go"))
	if err != nil {
		return "", err
	}
	var files []*ast.File
	comments := map[string]string{}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(set, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return "", err
		}
		files = append(files, file)
		ast.Inspect(file, func(n ast.Node) bool {
			if spec, ok := n.(*ast.ValueSpec); ok {
				comments[spec.Names[0].Name] = strings.Join(strings.Fields(spec.Doc.Text()), " ")
			}
			return true
		})
	}
	config := types.Config{Importer: timeOnlyImporter{set}, IgnoreFuncBodies: true, Error: func(error) {}} // ignore errors, because only package time can be imported
	pkg, _ := config.Check(args[0], set, files, nil)
	var rows [][]string
	for _, name := range args[1:] {
		value, ok := formatNumericConst(pkg.Scope().Lookup(name))
		text, found := strings.CutPrefix(comments[name], name+" is ")
		if !ok || !found {
			return "", fmt.Errorf("%s has no number %s with a comment that begins with its name", args[0], name)
		}
		rows = append(rows, []string{"`" + name + "`", value, commentToMarkdown(text)})
	}
	return markdownTable([]string{"limit", "value", "meaning"}, rows), nil
}

// formatNumericConst formats an exported constant that is a number or a duration.
func formatNumericConst(o types.Object) (string, bool) {
	c, ok := o.(*types.Const)
	if !ok || !c.Exported() {
		return "", false
	}
	switch named, isNamed := c.Type().(*types.Named); {
	case isNamed && named.Obj().Name() == "Duration":
		n, _ := constant.Int64Val(c.Val())
		return formatShortDuration(time.Duration(n)), true
	case isNamed || c.Val().Kind() != constant.Int && c.Val().Kind() != constant.Float:
		return "", false
	}
	return c.Val().String(), true
}

// formatShortDuration writes 10m0s as 10m.
func formatShortDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
