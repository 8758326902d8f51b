package main

import "go/types"

// exportedMethods returns the signatures in the method set of a type, by name.
func exportedMethods(t types.Type) map[string]types.Type {
	methods := map[string]types.Type{}
	for method := range types.NewMethodSet(t).Methods() {
		if method.Obj().Exported() {
			methods[method.Obj().Name()] = method.Type()
		}
	}
	return methods
}

// callableMethods returns the exported methods of a variable, which include those with a pointer receiver.
func callableMethods(t types.Type) map[string]types.Type {
	if types.IsInterface(t) {
		return exportedMethods(t)
	}
	return exportedMethods(types.NewPointer(t))
}

// exportedFields returns the types of the fields that a program can select, by name. It includes promoted fields.
func exportedFields(t types.Type) map[string]types.Type {
	fields := map[string]types.Type{}
	for _, name := range fieldNames(t, map[*types.Struct]bool{}) {
		member, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
		if field, ok := member.(*types.Var); ok {
			fields[name] = field.Type()
		}
	}
	return fields
}

// fieldNames returns the exported names in a struct and its embedded structs, even if they are hidden or ambiguous.
func fieldNames(t types.Type, seen map[*types.Struct]bool) []string {
	if pointer, ok := t.Underlying().(*types.Pointer); ok {
		t = pointer.Elem()
	}
	fields, ok := t.Underlying().(*types.Struct)
	if !ok || seen[fields] {
		return nil
	}
	seen[fields] = true
	var names []string
	for field := range fields.Fields() {
		if field.Exported() {
			names = append(names, field.Name())
		}
		if field.Embedded() {
			names = append(names, fieldNames(field.Type(), seen)...)
		}
	}
	return names
}

func tupleTypes(tuple *types.Tuple) []types.Type {
	var list []types.Type
	for variable := range tuple.Variables() {
		list = append(list, variable.Type())
	}
	return list
}
