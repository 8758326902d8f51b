package core

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// Releases up to 0.7.0 wrote recordings in format 1. Their first line is a dump of the core's private fields. This file
// decodes such a dump, and version1.go converts it to inputs.
//
// The dump is JSON that preserves shared references. A pointer, a map or a slice has a number where it first occurs,
// as in [7, {"Name": "node-a"}], and is that number alone later. A map is a list of keys and values.

// readDump decodes a dump into *v. It skips the fields that v lacks.
func readDump[T any](text []byte, v *T) error {
	r := dumpReader{text: text, valuesByRefID: map[int]reflect.Value{}, fieldIndexes: map[reflect.Type]map[string]int{}, isSearching: map[int]bool{}}
	return r.readAt(0, reflect.ValueOf(v).Elem())
}

type dumpReader struct {
	text          []byte
	decoder       *json.Decoder
	valuesByRefID map[int]reflect.Value
	fieldIndexes  map[reflect.Type]map[string]int // for each struct type, the index of each field by its lower-case name
	isSearching   map[int]bool                    // the references that readSharedValue is reading
}

// readAt decodes the value that begins at an offset of the text.
func (r *dumpReader) readAt(offset int, v reflect.Value) error {
	inner := *r
	inner.decoder = json.NewDecoder(bytes.NewReader(r.text[offset:]))
	inner.decoder.UseNumber()
	return inner.readValue(v)
}

func (r *dumpReader) readValue(v reflect.Value) error {
	token, err := r.decoder.Token()
	if err != nil {
		return err
	}
	switch typed := token.(type) {
	case nil:
		return nil
	case bool:
		if v.Kind() == reflect.Bool {
			v.SetBool(typed)
			return nil
		}
	case json.Number:
		return r.readNumber(v, typed.String())
	case string:
		return r.readString(v, typed)
	case json.Delim:
		switch {
		case typed == '{' && v.Kind() == reflect.Struct:
			return r.readStruct(v)
		case typed == '[' && v.Kind() == reflect.Array:
			for i := range v.Len() {
				if err := r.readValue(v.Index(i)); err != nil {
					return err
				}
			}
			return r.readClosingDelim()
		case typed == '[' && (v.Kind() == reflect.Pointer || v.Kind() == reflect.Map || v.Kind() == reflect.Slice):
			return r.readReference(v)
		}
	}
	return typeMismatchError(v, token)
}

func typeMismatchError(v reflect.Value, token json.Token) error {
	return fmt.Errorf("%v isn't a %s", token, v.Type())
}

// readClosingDelim reads the end of an object or a list.
func (r *dumpReader) readClosingDelim() error {
	token, err := r.decoder.Token()
	if err == nil && token != json.Delim(']') && token != json.Delim('}') {
		err = fmt.Errorf("%v is one value too many", token)
	}
	return err
}

func (r *dumpReader) readNumber(v reflect.Value, text string) error {
	switch v.Kind() {
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		n, err := strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
		return err
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		n, err := strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
		return err
	case reflect.Pointer, reflect.Map, reflect.Slice:
		refID, err := strconv.Atoi(text)
		if err != nil {
			return err
		}
		return r.readSharedValue(v, refID)
	}
	return typeMismatchError(v, text)
}

// readSharedValue sets v to a value that has occurred before. If that was in a skipped field, it searches the text.
func (r *dumpReader) readSharedValue(v reflect.Value, refID int) error {
	if known, ok := r.valuesByRefID[refID]; ok && known.Type() == v.Type() {
		v.Set(known)
		return nil
	}
	if r.isSearching[refID] {
		return fmt.Errorf("value %d contains itself", refID)
	}
	r.isSearching[refID] = true
	defer delete(r.isSearching, refID)
	beginning := fmt.Appendf(nil, "[%d,", refID)
	for offset := 0; ; offset++ {
		distance := bytes.Index(r.text[offset:], beginning)
		if distance < 0 {
			return fmt.Errorf("value %d is missing, or isn't a %s", refID, v.Type())
		}
		offset += distance
		if r.readAt(offset, v) == nil { // a list of numbers can begin in the same way
			return nil
		}
	}
}

func (r *dumpReader) readString(v reflect.Value, text string) (err error) {
	switch {
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Float32, v.Kind() == reflect.Float64:
		var f float64
		f, err = strconv.ParseFloat(text, 64)
		v.SetFloat(f)
	case v.Type() == reflect.TypeFor[time.Time]():
		var at time.Time
		if err = at.UnmarshalText([]byte(text)); at.Location() != time.UTC {
			at = at.Local()
		}
		v.Set(reflect.ValueOf(at))
	default:
		return typeMismatchError(v, text)
	}
	return err
}

func (r *dumpReader) readStruct(v reflect.Value) error {
	fields, known := r.fieldIndexes[v.Type()]
	if !known {
		fields = map[string]int{}
		for i := range v.NumField() {
			fields[strings.ToLower(dumpedName(v.Type(), v.Type().Field(i)))] = i
		}
		r.fieldIndexes[v.Type()] = fields
	}
	for r.decoder.More() {
		name, err := r.decoder.Token()
		if err != nil {
			return err
		}
		i, known := fields[strings.ToLower(name.(string))] // the decoder only returns strings as keys
		if known {
			field := v.Field(i)
			err = r.readValue(reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()) // a resource.Quantity has private fields
		} else {
			err = r.decoder.Decode(new(json.RawMessage))
		}
		if err != nil {
			return err
		}
	}
	return r.readClosingDelim()
}

// dumpedName returns the name of a field in a dump: the one in its tag `json`, or else its Go name. The types of
// Kubernetes and of v1alpha1 always have their Go names.
func dumpedName(owner reflect.Type, f reflect.StructField) string {
	if path := owner.PkgPath(); strings.HasPrefix(path, "k8s.io/") || strings.HasSuffix(path, "/api/v1alpha1") {
		return f.Name
	}
	jsonName, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return cmp.Or(jsonName, f.Name)
}

// readReference decodes a pointer, a map or a slice where it first occurs in the JSON. Later occurrences
// refer to it by number.
func (r *dumpReader) readReference(v reflect.Value) error {
	if !r.decoder.More() && v.Kind() == reflect.Slice {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		return r.readClosingDelim()
	}
	refID := 0
	if err := r.readValue(reflect.ValueOf(&refID).Elem()); err != nil {
		return err
	}
	var err error
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		ref := reflect.New(v.Type()).Elem()
		ref.Set(v)
		r.valuesByRefID[refID] = ref
		err = r.readValue(ref.Elem())
	case reflect.Map:
		ref := reflect.MakeMap(v.Type())
		v.Set(ref)
		r.valuesByRefID[refID] = ref
		err = r.readMapEntries(ref)
	default:
		err = r.readSlice(v, refID)
	}
	if err != nil {
		return err
	}
	return r.readClosingDelim()
}

func (r *dumpReader) readMapEntries(into reflect.Value) error {
	if err := r.readListStart(); err != nil {
		return err
	}
	for r.decoder.More() {
		key, value := reflect.New(into.Type().Key()).Elem(), reflect.New(into.Type().Elem()).Elem()
		if err := r.readValue(key); err != nil {
			return err
		}
		if err := r.readValue(value); err != nil {
			return err
		}
		into.SetMapIndex(key, value)
	}
	return r.readClosingDelim()
}

// readSlice reads a slice. It assumes that no element refers to the slice itself.
func (r *dumpReader) readSlice(v reflect.Value, refID int) error {
	if err := r.readListStart(); err != nil {
		return err
	}
	slice := reflect.MakeSlice(v.Type(), 0, 0)
	for r.decoder.More() {
		elem := reflect.New(v.Type().Elem()).Elem()
		if err := r.readValue(elem); err != nil {
			return err
		}
		slice = reflect.Append(slice, elem)
	}
	v.Set(slice)
	r.valuesByRefID[refID] = slice
	return r.readClosingDelim()
}

func (r *dumpReader) readListStart() error {
	token, err := r.decoder.Token()
	if err == nil && token != json.Delim('[') {
		err = fmt.Errorf("%v isn't the beginning of a list", token)
	}
	return err
}
