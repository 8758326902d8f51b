// Package snapshot deep-copies values and writes them as JSON, including their unexported fields. Each
// field has a fixed name in the JSON (see FieldName), so renaming it in Go doesn't change the format.
//
// The format preserves shared references. The first reference to a value has a number, as in
// [7, {"Name": "node-a"}], and later references are that number alone. Fields with their zero value are
// left out.
package snapshot

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"time"
	"unsafe"
)

// Codec copies, writes and reads values. Functions can't be written: they are nil afterwards.
type Codec struct {
	// Shared are types whose values never change. Copies refer to the same ones.
	Shared []reflect.Type
	// Clone has faster ways to copy large maps. The maps' values must be of Shared types.
	Clone map[reflect.Type]func(any) any
	// Replace changes structs of some types while they are written.
	Replace map[reflect.Type]func(any) any
	// Kinds are the types that a field of an interface type can hold.
	Kinds Kinds
}

// Kinds gives types fixed names, so that a reader knows which type to create.
type Kinds map[string]reflect.Type

// NameOf returns the name of a type.
func (k Kinds) NameOf(t reflect.Type) (string, error) {
	for name, kind := range k {
		if kind == t {
			return name, nil
		}
	}
	return "", fmt.Errorf("the type %s has no name in recordings", t)
}

// FieldName returns the name of a field in snapshots: its tag `snapshot`, or else the name in its tag
// `json`. Readers ignore the case, as encoding/json does. The public types of Kubernetes and Rollcall
// use their Go names, because those never change. The name is empty if the field lacks a tag.
func FieldName(owner reflect.Type, f reflect.StructField) string {
	if path := owner.PkgPath(); path != "" && !strings.Contains(path, "/internal/") {
		return f.Name
	}
	jsonName, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return cmp.Or(f.Tag.Get("snapshot"), jsonName)
}

var timeType = reflect.TypeFor[time.Time]()

// localTime is the format of times in the local zone. They never end in Z, so they are local again when they are read,
// also on a machine in another zone.
const localTime = "2006-01-02T15:04:05.999999999-07:00"

// open makes an unexported field as usable as others. The struct must be addressable.
func open(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// addressable returns v or, if it isn't addressable, a copy that is. The function open needs that.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	made := reflect.New(v.Type()).Elem()
	made.Set(v)
	return made
}

// reference is what a pointer, a map or a slice refers to.
type reference struct {
	kind reflect.Type
	at   unsafe.Pointer
	size int // of a slice
}

func referenceOf(v reflect.Value) reference {
	r := reference{kind: v.Type(), at: v.UnsafePointer()}
	if v.Kind() == reflect.Slice {
		r.size = v.Len()
	}
	return r
}
