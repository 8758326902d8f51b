package affinity

import (
	"maps"
	"slices"
)

// These functions read decoded JSON. A value of an unexpected type counts as absent.

func field(object any, name string) any {
	fields, _ := object.(map[string]any)
	return fields[name]
}

func text(object any, name string) string {
	s, _ := field(object, name).(string)
	return s
}

// list takes a single object for a list of one.
func list(object any, name string) []any {
	switch value := field(object, name).(type) {
	case []any:
		return value
	case map[string]any:
		return []any{value}
	}
	return nil
}

// walk visits the fields at all depths, always in the same order.
func walk(value any, visit func(name string, value any)) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			walk(item, visit)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			visit(name, value[name])
			walk(value[name], visit)
		}
	}
}
