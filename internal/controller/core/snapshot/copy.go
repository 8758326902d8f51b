package snapshot

import (
	"reflect"
	"slices"
)

// Copy returns a copy of what v points to. It is fast, because it copies only what can change.
func Copy[T any](c Codec, v *T) *T {
	x := copier{Codec: c, plain: map[reflect.Type]bool{}, copies: map[reference]reflect.Value{}}
	for _, t := range c.Shared {
		x.plain[t] = true
	}
	return x.value(reflect.ValueOf(v)).Interface().(*T)
}

type copier struct {
	Codec
	plain  map[reflect.Type]bool // types without references to anything that can change
	copies map[reference]reflect.Value
}

func (x *copier) isPlain(t reflect.Type) bool {
	plain, known := x.plain[t]
	if known {
		return plain
	}
	x.plain[t] = false // in case it refers to itself
	switch t.Kind() {
	case reflect.Pointer:
		plain = slices.Contains(x.Shared, t.Elem())
	case reflect.Map, reflect.Slice, reflect.Interface:
	case reflect.Array:
		plain = x.isPlain(t.Elem())
	case reflect.Struct:
		plain = t == timeType
		if !plain {
			plain = true
			for i := range t.NumField() {
				plain = plain && x.isPlain(t.Field(i).Type)
			}
		}
	default:
		plain = true
	}
	x.plain[t] = plain
	return plain
}

// value returns a copy of v.
func (x *copier) value(v reflect.Value) reflect.Value {
	if x.isPlain(v.Type()) {
		return v
	}
	switch v.Kind() {
	case reflect.Struct, reflect.Array:
		made := reflect.New(v.Type()).Elem()
		made.Set(v)
		x.inside(made)
		return made
	case reflect.Interface:
		if v.IsNil() {
			return v
		}
		made := reflect.New(v.Type()).Elem()
		made.Set(x.value(v.Elem()))
		return made
	}
	if v.IsNil() {
		return v
	}
	r := referenceOf(v)
	if made, known := x.copies[r]; known {
		return made
	}
	var made reflect.Value
	switch v.Kind() {
	case reflect.Pointer:
		made = reflect.New(v.Type().Elem())
		x.copies[r] = made
		made.Elem().Set(v.Elem())
		x.inside(made.Elem())
	case reflect.Slice:
		made = reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		x.copies[r] = made
		reflect.Copy(made, v)
		for i := range made.Len() {
			x.inside(made.Index(i))
		}
	default:
		if clone := x.Clone[v.Type()]; clone != nil {
			made = reflect.ValueOf(clone(v.Interface()))
			x.copies[r] = made
			break
		}
		made = reflect.MakeMapWithSize(v.Type(), v.Len())
		x.copies[r] = made
		x.entries(made, v)
	}
	return made
}

// entries copies the entries of a map. Keys never refer to anything that can change.
func (x *copier) entries(into, from reflect.Value) {
	key, value := reflect.New(from.Type().Key()).Elem(), reflect.New(from.Type().Elem()).Elem()
	plain := x.isPlain(value.Type())
	for all := from.MapRange(); all.Next(); {
		key.SetIterKey(all)
		value.SetIterValue(all)
		if !plain {
			x.inside(value)
		}
		into.SetMapIndex(key, value)
	}
}

// inside replaces everything in v that can change by copies.
func (x *copier) inside(v reflect.Value) {
	switch {
	case x.isPlain(v.Type()):
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); !x.isPlain(field.Type()) {
				x.inside(open(field))
			}
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			x.inside(v.Index(i))
		}
	default:
		v.Set(x.value(v))
	}
}
