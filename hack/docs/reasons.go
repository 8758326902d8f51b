package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/problem"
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

func conditionMeaning(condition documentedConst) string {
	text := conditionPolarityPattern.ReplaceAllString(condition.comment, "")
	return commentToMarkdown(strings.TrimPrefix(text, "is "))
}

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
				rows = append(rows, []string{"`" + name + "`", conditionMeaning(c)})
			}
		}
	}
	if len(rows) != len(args) {
		return "", fmt.Errorf("only %d of %d conditions exist", len(rows), len(args))
	}
	return markdownTable([]string{"condition", "meaning"}, rows), nil
}

// reasonCommentPattern matches the beginning of a reason's comment: the condition and its status, or a field of the status.
var reasonCommentPattern = regexp.MustCompile(`^\((status\.\w+|(?:\w+=\w+(?: on a \w+)?(?:, )?)+)\): (.*)$`)

// conditionStatusPattern matches a condition and its status, such as Ready=False.
var conditionStatusPattern = regexp.MustCompile(`(\w+)=(\w+)`)

// A reason is a documented reason of conditions, or of a Presence's status.
type reason struct {
	name, meaning, fix string
	// statusByCondition is empty if the reason belongs to no condition.
	statusByCondition map[string]string
}

// parseReasons returns all reasons, in the order of the source.
func parseReasons(root string) ([]reason, error) {
	constants, err := parseAPIConstants(root, "Reason")
	if err != nil {
		return nil, err
	}
	var reasons []reason
	for _, c := range constants {
		m := reasonCommentPattern.FindStringSubmatch(c.comment)
		if m == nil {
			return nil, fmt.Errorf("the comment of %s doesn't say of which condition it is the reason: write %s (Ready=False): …", c.name, c.name)
		}
		r := reason{name: c.value, meaning: commentToMarkdown(m[2]), fix: fixToMarkdown(problem.UsualFix(c.value)), statusByCondition: map[string]string{}}
		for _, use := range conditionStatusPattern.FindAllStringSubmatch(m[1], -1) {
			r.statusByCondition[use[1]] = use[2]
		}
		reasons = append(reasons, r)
	}
	return reasons, nil
}

// fixToMarkdown formats a fix, and the command that it may end in.
func fixToMarkdown(fix string) string {
	if fix == "" {
		return ""
	}
	if text, arguments, hasCommand := strings.Cut(fix, ": kubectl "); hasCommand {
		return commentToMarkdown(text) + ": `kubectl " + arguments + "`"
	}
	return commentToMarkdown(fix)
}

// tableWithFixes formats rows that end in a fix. It leaves that column out if it is empty.
func tableWithFixes(head []string, rows [][]string) string {
	if slices.ContainsFunc(rows, func(row []string) bool { return row[len(head)] != "" }) {
		return markdownTable(append(head, "usual fix"), rows)
	}
	for i := range rows {
		rows[i] = rows[i][:len(head)]
	}
	return markdownTable(head, rows)
}

// reasonsTable lists the named reasons.
func reasonsTable(root string, names []string) (string, error) {
	reasons, err := parseReasons(root)
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, name := range names {
		i := slices.IndexFunc(reasons, func(r reason) bool { return r.name == name })
		if i < 0 {
			return "", fmt.Errorf("there is no reason %s", name)
		}
		rows = append(rows, []string{"`" + name + "`", reasons[i].meaning, reasons[i].fix})
	}
	return tableWithFixes([]string{"reason", "meaning"}, rows), nil
}

// statusReasonsTable lists the reasons that belong to no condition.
func statusReasonsTable(root string, _ []string) (string, error) {
	reasons, err := parseReasons(root)
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, r := range reasons {
		if len(r.statusByCondition) == 0 {
			rows = append(rows, []string{"`" + r.name + "`", r.meaning, r.fix})
		}
	}
	return tableWithFixes([]string{"reason", "meaning"}, rows), nil
}

// reasonsByCondition returns a heading for each condition, with its meaning and a table of its reasons.
func reasonsByCondition(root string, _ []string) (string, error) {
	conditions, err := parseAPIConstants(root, "Condition")
	if err != nil {
		return "", err
	}
	reasons, err := parseReasons(root)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	for _, condition := range conditions {
		var rows [][]string
		for _, r := range reasons {
			if status, ok := r.statusByCondition[condition.value]; ok {
				rows = append(rows, []string{"`" + r.name + "`", status, r.meaning, r.fix})
			}
		}
		table := tableWithFixes([]string{"reason", "status", "meaning"}, rows)
		fmt.Fprintf(&text, "### %s\n\n%s\n\n%s\n", condition.value, conditionMeaning(condition), table)
	}
	return text.String(), nil
}
