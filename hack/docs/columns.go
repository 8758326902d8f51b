package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// conditionPathPattern matches the JSONPath of a column that prints the status or the reason of a condition.
var conditionPathPattern = regexp.MustCompile(`^\.status\.conditions\[\?\(@\.type=="(\w+)"\)\]\.(\w+)$`)

// columnsTable explains the columns that kubectl get prints for a resource, such as "failovers". It links to
// reasons.md, so its page must be in docs/reference.
func columnsTable(root string, args []string) (string, error) {
	if len(args) != 1 {
		return "", errors.New("one resource is needed")
	}
	crd, err := readCRD(root, args[0])
	if err != nil {
		return "", err
	}
	var rows [][]string
	for _, column := range crd.Columns {
		field, meaning, err := crd.explain(column)
		if err != nil {
			return "", fmt.Errorf("column %s: %w", column.Name, err)
		}
		name := strings.ToUpper(column.Name)
		if column.Priority > 0 {
			name += " (wide)"
		}
		rows = append(rows, []string{name, "`" + field + "`", meaning})
	}
	return markdownTable([]string{"column", "field", "meaning"}, rows), nil
}

// explain returns the field that a column prints, and its meaning.
func (v crdVersion) explain(column printedColumn) (field, meaning string, err error) {
	if m := conditionPathPattern.FindStringSubmatch(column.JSONPath); m != nil {
		condition, part := m[1], m[2]
		link := fmt.Sprintf("[`%s`](reasons.md#%s)", condition, strings.ToLower(condition))
		return "status.conditions", fmt.Sprintf("The %s of the condition %s.", part, link), nil
	}
	field = strings.TrimPrefix(column.JSONPath, ".")
	if field == "metadata.creationTimestamp" { // a CRD doesn't describe its metadata
		return field, "The time since the object was created.", nil
	}
	schema, _, err := v.field(field)
	if err != nil {
		return "", "", err
	}
	if schema.Description == "" {
		return "", "", fmt.Errorf("%s has no comment", field)
	}
	return field, commentToMarkdown(schema.Description), nil
}
