package snapshot

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Read decodes JSON that Write has produced into *v. Fields that are missing from the JSON keep their values.
func Read[T any](c Codec, text []byte, v *T) error {
	r := &reader{Codec: c, decoder: json.NewDecoder(bytes.NewReader(text)), valuesByRefID: map[int]reflect.Value{}, fieldIndexes: map[reflect.Type]map[string]int{}}
	r.decoder.UseNumber()
	return r.readValue(reflect.ValueOf(v).Elem())
}

type reader struct {
	Codec
	decoder       *json.Decoder
	valuesByRefID map[int]reflect.Value
	fieldIndexes  map[reflect.Type]map[string]int // for each struct type, the index of each field by its lower-case name
}

func (r *reader) readValue(v reflect.Value) error {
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
		case typed == '[' && v.Kind() == reflect.Interface:
			return r.readInterface(v)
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
func (r *reader) readClosingDelim() error {
	token, err := r.decoder.Token()
	if err == nil && token != json.Delim(']') && token != json.Delim('}') {
		err = fmt.Errorf("%v is one value too many", token)
	}
	return err
}

func (r *reader) readNumber(v reflect.Value, text string) error {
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
		n, err := strconv.Atoi(text)
		if known, ok := r.valuesByRefID[n]; err == nil && ok && known.Type() == v.Type() {
			v.Set(known)
			return nil
		}
	}
	return typeMismatchError(v, text)
}

func (r *reader) readString(v reflect.Value, text string) (err error) {
	switch {
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Float32, v.Kind() == reflect.Float64:
		var f float64
		f, err = strconv.ParseFloat(text, 64)
		v.SetFloat(f)
	case v.Type() == timeType:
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

func (r *reader) readStruct(v reflect.Value) error {
	fields, known := r.fieldIndexes[v.Type()]
	if !known {
		fields = map[string]int{}
		for i := range v.NumField() {
			if f := v.Type().Field(i); !IsCache(f) {
				fields[strings.ToLower(FieldName(v.Type(), f))] = i
			}
		}
		r.fieldIndexes[v.Type()] = fields
	}
	for r.decoder.More() {
		name, err := r.decoder.Token()
		if err != nil {
			return err
		}
		i, known := fields[strings.ToLower(name.(string))] // the decoder only returns strings as keys
		switch {
		case known:
			err = r.readValue(makeAccessible(v.Field(i)))
		case slices.Contains(RemovedFields[v.Type().String()], name.(string)):
			err = r.decoder.Decode(new(json.RawMessage))
		default:
			err = fmt.Errorf("%s has no field %s", v.Type(), name)
		}
		if err != nil {
			return err
		}
	}
	return r.readClosingDelim()
}

// readInterface decodes a value of an interface type. The JSON is a list of the concrete type's name and the
// value.
func (r *reader) readInterface(v reflect.Value) error {
	name := ""
	if err := r.readValue(reflect.ValueOf(&name).Elem()); err != nil {
		return err
	}
	kind, known := r.InterfaceTypes[name]
	if !known || !kind.AssignableTo(v.Type()) {
		return typeMismatchError(v, name)
	}
	value := reflect.New(kind).Elem()
	if err := r.readValue(value); err != nil {
		return err
	}
	v.Set(value)
	return r.readClosingDelim()
}

// readReference decodes a pointer, a map or a slice where it first occurs in the JSON. Later occurrences
// refer to it by number.
func (r *reader) readReference(v reflect.Value) error {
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

func (r *reader) readMapEntries(into reflect.Value) error {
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
func (r *reader) readSlice(v reflect.Value, refID int) error {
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

func (r *reader) readListStart() error {
	token, err := r.decoder.Token()
	if err == nil && token != json.Delim('[') {
		err = fmt.Errorf("%v isn't the beginning of a list", token)
	}
	return err
}
