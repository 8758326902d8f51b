package snapshot

import (
	"reflect"
	"slices"
)

// Copy returns a deep copy of *v. For speed, the copy shares immutable values with the original.
func Copy[T any](c Codec, v *T) *T {
	x := deepCopier{Codec: c, isImmutableByType: map[reflect.Type]bool{}, cacheFieldsByType: map[reflect.Type][]int{}, copies: map[referenceKey]reflect.Value{}}
	for _, t := range c.ImmutableTypes {
		x.isImmutableByType[t] = true
	}
	return x.copyValue(reflect.ValueOf(v)).Interface().(*T)
}

type deepCopier struct {
	Codec
	isImmutableByType map[reflect.Type]bool // caches whether values of a type can be shared instead of copied
	cacheFieldsByType map[reflect.Type][]int
	copies            map[referenceKey]reflect.Value
}

// cacheFields returns the indexes of the fields of a struct that a copy leaves out.
func (x *deepCopier) cacheFields(t reflect.Type) []int {
	indexes, known := x.cacheFieldsByType[t]
	if !known {
		for i := range t.NumField() {
			if IsCache(t.Field(i)) {
				indexes = append(indexes, i)
			}
		}
		x.cacheFieldsByType[t] = indexes
	}
	return indexes
}

func (x *deepCopier) isImmutable(t reflect.Type) bool {
	shareable, known := x.isImmutableByType[t]
	if known {
		return shareable
	}
	x.isImmutableByType[t] = false // ends the recursion if the type refers to itself
	switch t.Kind() {
	case reflect.Pointer:
		shareable = slices.Contains(x.ImmutableTypes, t.Elem())
	case reflect.Map, reflect.Slice, reflect.Interface:
	case reflect.Array:
		shareable = x.isImmutable(t.Elem())
	case reflect.Struct:
		shareable = t == timeType
		if !shareable {
			shareable = true
			for i := range t.NumField() {
				shareable = shareable && !IsCache(t.Field(i)) && x.isImmutable(t.Field(i).Type)
			}
		}
	default:
		shareable = true
	}
	x.isImmutableByType[t] = shareable
	return shareable
}

func (x *deepCopier) copyValue(v reflect.Value) reflect.Value {
	if x.isImmutable(v.Type()) {
		return v
	}
	switch v.Kind() {
	case reflect.Struct, reflect.Array:
		copied := reflect.New(v.Type()).Elem()
		copied.Set(v)
		x.copyInPlace(copied)
		return copied
	case reflect.Interface:
		if v.IsNil() {
			return v
		}
		copied := reflect.New(v.Type()).Elem()
		copied.Set(x.copyValue(v.Elem()))
		return copied
	}
	if v.IsNil() {
		return v
	}
	r := referenceKeyOf(v)
	if copied, known := x.copies[r]; known {
		return copied
	}
	var copied reflect.Value
	switch v.Kind() {
	case reflect.Pointer:
		copied = reflect.New(v.Type().Elem())
		x.copies[r] = copied
		copied.Elem().Set(v.Elem())
		x.copyInPlace(copied.Elem())
	case reflect.Slice:
		copied = reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		x.copies[r] = copied
		reflect.Copy(copied, v)
		for i := range copied.Len() {
			x.copyInPlace(copied.Index(i))
		}
	default:
		if clone := x.MapCloners[v.Type()]; clone != nil {
			copied = reflect.ValueOf(clone(v.Interface()))
			x.copies[r] = copied
			break
		}
		copied = reflect.MakeMapWithSize(v.Type(), v.Len())
		x.copies[r] = copied
		x.copyMapEntries(copied, v)
	}
	return copied
}

// copyMapEntries deep-copies the values of one map into another. Keys are copied shallowly, because they
// never refer to mutable data.
func (x *deepCopier) copyMapEntries(into, from reflect.Value) {
	key, value := reflect.New(from.Type().Key()).Elem(), reflect.New(from.Type().Elem()).Elem()
	shareable := x.isImmutable(value.Type())
	for iter := from.MapRange(); iter.Next(); {
		key.SetIterKey(iter)
		value.SetIterValue(iter)
		if !shareable {
			x.copyInPlace(value)
		}
		into.SetMapIndex(key, value)
	}
}

// copyInPlace turns the shallow copy v into a deep copy, by replacing the mutable data that it refers to with
// copies.
func (x *deepCopier) copyInPlace(v reflect.Value) {
	switch {
	case x.isImmutable(v.Type()):
	case v.Kind() == reflect.Struct:
		for _, i := range x.cacheFields(v.Type()) {
			makeAccessible(v.Field(i)).SetZero()
		}
		for i := range v.NumField() {
			if field := v.Field(i); !x.isImmutable(field.Type()) {
				x.copyInPlace(makeAccessible(field))
			}
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			x.copyInPlace(v.Index(i))
		}
	default:
		v.Set(x.copyValue(v))
	}
}
