package main

import (
	"go/types"
	"reflect"
	"slices"
)

// access says what an outside program can do with a type at one place of the API. It ignores reflection, unsafe,
// and generic functions that only serve to create a value of a type that the program can't name.
type access struct {
	// hasValue is true if the program holds a value, so that it can use the fields and methods.
	hasValue bool
	// isFilled is true if the module may have written the value. Otherwise its pointers to private types are nil.
	isFilled bool
	// canSupply is true if the program can pass or assign a constant, a function or an implementation of its own.
	canSupply bool
	// isBehindPointer is true if the program has a pointer to the value, and so doesn't compare the value itself.
	isBehindPointer bool
	// isLoopBody is true for the function that an iterator calls. A range loop supplies it without naming any type.
	isLoopBody bool
}

// received is the access to a value that the module hands out.
var received = access{hasValue: true, isFilled: true}

// accessToObject returns the access to an exported name of a public package.
func accessToObject(object types.Object) access {
	switch object.(type) {
	case *types.TypeName:
		// A type assertion can turn any value of the module into an interface.
		return access{hasValue: true, isFilled: types.IsInterface(object.Type()), canSupply: true}
	case *types.Var:
		return access{hasValue: true, isFilled: true, canSupply: true}
	}
	return received
}

// toPointee returns the access to the value that a pointer points to.
func (a access) toPointee() access {
	return access{hasValue: a.isFilled, isFilled: a.isFilled, isBehindPointer: true}
}

// toElement returns the access to the elements of a slice, array, map or channel.
func (a access) toElement() access {
	a.isBehindPointer = false
	return a
}

// toField returns the access to the fields of a struct that the program holds.
func (a access) toField(owner types.Type) access {
	isFilled := a.isFilled || hasJSONTags(owner) || hasPointerMethods(owner)
	return access{hasValue: true, isFilled: isFilled, canSupply: true}
}

// hasJSONTags reports whether a decoder is meant to fill the struct.
func hasJSONTags(t types.Type) bool {
	fields := t.Underlying().(*types.Struct)
	for i := range fields.NumFields() {
		if reflect.StructTag(fields.Tag(i)).Get("json") != "" {
			return true
		}
	}
	return false
}

// hasPointerMethods reports whether the program can call a method that may fill the value.
func hasPointerMethods(t types.Type) bool {
	return len(exportedMethods(types.NewPointer(t))) > len(exportedMethods(t))
}

// canName reports whether an outside program can write a type of the old module in its source.
func (c *comparison) canName(t types.Type) bool {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if c.isPrivate(t) && !c.hasPublicAlias[t.String()] {
			return false
		}
		return c.canNameAll(slices.Collect(t.TypeArgs().Types()))
	case *types.Signature:
		return c.canNameAll(tupleTypes(t.Params())) && c.canNameAll(tupleTypes(t.Results()))
	case *types.Map:
		return c.canName(t.Key()) && c.canName(t.Elem())
	case interface{ Elem() types.Type }:
		return c.canName(t.Elem())
	}
	return true
}

func (c *comparison) canNameAll(list []types.Type) bool {
	return !slices.ContainsFunc(list, func(t types.Type) bool { return !c.canName(t) })
}

// canImplement reports whether an outside program can declare all methods of an interface.
func (c *comparison) canImplement(t *types.Interface) bool {
	for method := range t.Methods() {
		if !method.Exported() || !c.canName(method.Type()) {
			return false
		}
	}
	return true
}

// restrict removes from an access what the kind of the type rules out.
func (c *comparison) restrict(a access, t types.Type) access {
	switch t := t.Underlying().(type) {
	case *types.Struct:
		a.canSupply = false
	case *types.Interface:
		a.hasValue = a.isFilled
		a.canSupply = a.canSupply && c.canImplement(t)
	case *types.Signature:
		a.hasValue = a.isFilled
		a.canSupply = a.canSupply && (a.isLoopBody || c.canName(t))
	default:
		a.canSupply = a.canSupply && c.canName(t)
	}
	return a
}
