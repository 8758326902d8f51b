// Package snapshot deep-copies values and writes them as JSON, including their unexported fields. Each
// field has a fixed name in the JSON (see FieldName), so renaming it in Go doesn't change the format.
//
// The format preserves shared references. The first reference to a value has a number, as in
// [7, {"Name": "node-a"}], and later references are that number alone. Fields with their zero value are
// left out.
//
// A field with the tag `snapshot:"-"` is a cache. Copy and Write leave it out, so its owner must be able to
// rebuild it.
//
// A recording begins with a snapshot of the core, and every later release must read it. So if you change a struct
// in the core's state, TestStoredNamesNeverChange in package core asks for one of these steps:
//
//   - After you add a field, run that test with -rewrite. The field is zero in older recordings.
//   - After you rename a field or its type, keep the field's former name in stored_names.go.
//   - After you remove a field, add its stored name to RemovedFields.
package snapshot

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"time"
	"unsafe"
)

// Codec holds the options for Copy, Write and Read. Fields of function types aren't serialized, so they are
// nil after Read.
type Codec struct {
	// ImmutableTypes are types whose values never change. A copy shares such values with the original.
	ImmutableTypes []reflect.Type
	// TreeTypes are immutable struct types without cycles. Write repeats what their values share with others, so it needn't
	// remember the references inside them.
	TreeTypes []reflect.Type
	// MapCloners are faster functions to copy large maps, by map type. The maps' values must be of
	// ImmutableTypes.
	MapCloners map[reflect.Type]func(any) any
	// WriteTransforms holds, by struct type, functions that Write applies to each struct before it encodes
	// the struct.
	WriteTransforms map[reflect.Type]func(any) any
	// InterfaceTypes are the types that a field of an interface type can hold.
	InterfaceTypes TypeRegistry
}

// TypeRegistry maps stable names to Go types, so that a decoder knows which concrete type to create.
type TypeRegistry map[string]reflect.Type

// NameOf returns the name of a type.
func (r TypeRegistry) NameOf(t reflect.Type) (string, error) {
	for name, kind := range r {
		if kind == t {
			return name, nil
		}
	}
	return "", fmt.Errorf("the type %s has no name in recordings", t)
}

// FieldName returns the name of a field in snapshots: the one in storedNames, or in its tag `json`, or else its
// Go name. Readers ignore the case, as encoding/json does. The public types of Kubernetes and Rollcall always use
// their Go names, because those never change.
func FieldName(owner reflect.Type, f reflect.StructField) string {
	if path := owner.PkgPath(); path != "" && !strings.Contains(path, "/internal/") {
		return f.Name
	}
	typeName, _, _ := strings.Cut(owner.String(), "[")
	jsonName, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return cmp.Or(storedNames[typeName][f.Name], jsonName, f.Name)
}

// IsCache reports whether snapshots leave a field out.
func IsCache(f reflect.StructField) bool { return f.Tag.Get("snapshot") == "-" }

var timeType = reflect.TypeFor[time.Time]()

// localTimeLayout is the format for times in the local zone. It always writes a numeric offset and never "Z",
// so Read can distinguish local times from UTC times, even on a machine in another zone.
const localTimeLayout = "2006-01-02T15:04:05.999999999-07:00"

// makeAccessible allows reading and setting an unexported field by reflection. The struct must be
// addressable.
func makeAccessible(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// addressable returns v or, if v isn't addressable, an addressable copy, as makeAccessible requires.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// referenceKey identifies the target of a pointer, a map or a slice.
type referenceKey struct {
	typ      reflect.Type
	address  unsafe.Pointer
	sliceLen int
}

func referenceKeyOf(v reflect.Value) referenceKey {
	r := referenceKey{typ: v.Type(), address: v.UnsafePointer()}
	if v.Kind() == reflect.Slice {
		r.sliceLen = v.Len()
	}
	return r
}
