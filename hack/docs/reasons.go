package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// documentedConst is a constant with its comment.
type documentedConst struct{ name, value, comment string }

// parseAPIConstants returns the string constants in api/v1alpha1 whose names have a prefix, in the order of the source.
func parseAPIConstants(root, prefix string) (all []documentedConst, err error) {
	files, err := filepath.Glob(filepath.Join(root, "api", "v1alpha1", "*.go"))
	if err != nil {
		return nil, err
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 || !strings.HasPrefix(spec.Names[0].Name, prefix) {
				return true
			}
			literal, ok := spec.Values[0].(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				return true
			}
			value, _ := strconv.Unquote(literal.Value) // can't fail: the parser has accepted the literal
			text, found := strings.CutPrefix(strings.Join(strings.Fields(spec.Doc.Text()), " "), spec.Names[0].Name+" ")
			if !found {
				err = fmt.Errorf("%s has no comment that begins with its name", spec.Names[0].Name)
			}
			all = append(all, documentedConst{spec.Names[0].Name, value, text})
			return true
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

var conditionPolarityPattern = regexp.MustCompile(` (Positive|Negative) polarity\.$`)

// conditionsTable lists the named conditions.
func conditionsTable(root string, args []string) (string, error) {
	all, err := parseAPIConstants(root, "Condition")
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, name := range args {
		for _, c := range all {
			if c.value == name {
				text := conditionPolarityPattern.ReplaceAllString(c.comment, "")
				rows = append(rows, []string{"`" + name + "`", commentToMarkdown(strings.TrimPrefix(text, "is "))})
			}
		}
	}
	if len(rows) != len(args) {
		return "", fmt.Errorf("only %d of %d conditions exist", len(rows), len(args))
	}
	return markdownTable([]string{"condition", "meaning"}, rows), nil
}

// reasonCommentPattern matches the beginning of a reason's comment: the condition and its status, or "status.reason".
var reasonCommentPattern = regexp.MustCompile(`^\((status\.reason|(?:\w+=\w+(?: on a \w+)?(?:, )?)+)\): (.*)$`)

// reasonsTable lists the named reasons.
func reasonsTable(root string, names []string) (string, error) {
	all, err := parseAPIConstants(root, "Reason")
	if err != nil {
		return "", err
	}
	meanings := map[string]string{}
	for _, c := range all {
		m := reasonCommentPattern.FindStringSubmatch(c.comment)
		if m == nil {
			return "", fmt.Errorf("the comment of %s doesn't say of which condition it is the reason: write %s (Ready=False): …", c.name, c.name)
		}
		meanings[c.value] = commentToMarkdown(m[2])
	}
	var rows [][]string
	for _, name := range names {
		if meanings[name] == "" {
			return "", fmt.Errorf("there is no reason %s", name)
		}
		rows = append(rows, []string{"`" + name + "`", meanings[name]})
	}
	return markdownTable([]string{"reason", "meaning"}, rows), nil
}
