package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// fieldsTable returns a table of a CRD's fields. For example, the arguments "presences spec.servers" select
// the fields below spec.servers of a Presence. An argument of the form "-PATH" omits that field and its
// children.
func fieldsTable(root string, args []string) (string, error) {
	if len(args) < 2 {
		return "", fmt.Errorf("a kind and a path are needed")
	}
	crd, err := readCRD(root, args[0])
	if err != nil {
		return "", err
	}
	current, required, err := crd.field(args[1])
	if err != nil {
		return "", err
	}
	_, path, _ := strings.Cut(args[1], ".") // strip the leading "spec." or "status."
	rows := current.fieldRows(path, required, args[2:])
	for _, row := range rows {
		if row[2] == "" {
			return "", fmt.Errorf("%s has no comment", row[0])
		}
		row[2] = commentToMarkdown(row[2])
	}
	if strings.HasPrefix(args[1], "status") {
		for i := range rows {
			rows[i] = []string{rows[i][0], rows[i][2]}
		}
		return markdownTable([]string{"field", "meaning"}, rows), nil
	}
	return markdownTable([]string{"field", "default", "meaning"}, rows), nil
}

// fieldRows returns the rows for a field and the fields below it. A required field that only contains others has
// no row.
func (s crdSchema) fieldRows(path string, required bool, exclusions []string) (rows [][]string) {
	if slices.Contains(exclusions, "-"+path) {
		return nil
	}
	element := s
	if s.Items != nil {
		element, path = *s.Items, path+"[]"
	}
	if len(element.Properties) == 0 || element.MapType == "atomic" || path == "conditions[]" { // one row for a leaf field, or for one of Kubernetes's own types
		defaultValue := ""
		if required {
			defaultValue = "required"
		}
		if s.Default != nil {
			plain, isText := s.Default.(string)
			if !isText {
				encoded, _ := json.Marshal(s.Default) // can't fail: the value was decoded from JSON
				plain = string(encoded)
			}
			defaultValue = "`" + plain + "`"
		}
		return [][]string{{"`" + strings.TrimSuffix(path, "[]") + "`", defaultValue, s.Description}}
	}
	if s.Default == nil && !required && s.Items == nil && strings.Contains(path, ".") {
		rows = append(rows, []string{"`" + path + "`", "", s.Description})
	}
	names := make([]string, 0, len(element.Properties))
	for name := range element.Properties {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		rows = append(rows, element.Properties[name].fieldRows(strings.TrimPrefix(path+"."+name, "."), slices.Contains(element.Required, name), exclusions)...)
	}
	return rows
}
