package snapshot

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// Read reads what Write has written into what v points to. Fields that the text leaves out stay as they are.
func Read[T any](c Codec, text []byte, v *T) error {
	r := &reader{Codec: c, from: json.NewDecoder(bytes.NewReader(text)), known: map[int]reflect.Value{}, structs: map[reflect.Type]map[string]int{}}
	r.from.UseNumber()
	return r.value(reflect.ValueOf(v).Elem())
}

type reader struct {
	Codec
	from    *json.Decoder
	known   map[int]reflect.Value
	structs map[reflect.Type]map[string]int // the fields of structs, by lower-case name
}

// value reads the next value into v.
func (r *reader) value(v reflect.Value) error {
	token, err := r.from.Token()
	if err != nil {
		return err
	}
	switch is := token.(type) {
	case nil:
		return nil
	case bool:
		if v.Kind() == reflect.Bool {
			v.SetBool(is)
			return nil
		}
	case json.Number:
		return r.number(v, is.String())
	case string:
		return r.text(v, is)
	case json.Delim:
		switch {
		case is == '{' && v.Kind() == reflect.Struct:
			return r.object(v)
		case is == '[' && v.Kind() == reflect.Array:
			for i := range v.Len() {
				if err := r.value(v.Index(i)); err != nil {
					return err
				}
			}
			return r.end()
		case is == '[' && v.Kind() == reflect.Interface:
			return r.kind(v)
		case is == '[' && (v.Kind() == reflect.Pointer || v.Kind() == reflect.Map || v.Kind() == reflect.Slice):
			return r.reference(v)
		}
	}
	return mismatch(v, token)
}

func mismatch(v reflect.Value, token json.Token) error {
	return fmt.Errorf("%v isn't a %s", token, v.Type())
}

// end reads the end of an object or a list.
func (r *reader) end() error {
	token, err := r.from.Token()
	if err == nil && token != json.Delim(']') && token != json.Delim('}') {
		err = fmt.Errorf("%v is one value too many", token)
	}
	return err
}

func (r *reader) number(v reflect.Value, text string) error {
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
		if known, ok := r.known[n]; err == nil && ok && known.Type() == v.Type() {
			v.Set(known)
			return nil
		}
	}
	return mismatch(v, text)
}

func (r *reader) text(v reflect.Value, text string) (err error) {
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
		return mismatch(v, text)
	}
	return err
}

func (r *reader) object(v reflect.Value) error {
	fields, known := r.structs[v.Type()]
	if !known {
		fields = map[string]int{}
		for i := range v.NumField() {
			if name := FieldName(v.Type(), v.Type().Field(i)); name != "" {
				fields[strings.ToLower(name)] = i
			}
		}
		r.structs[v.Type()] = fields
	}
	for r.from.More() {
		name, err := r.from.Token()
		if err != nil {
			return err
		}
		i, known := fields[strings.ToLower(name.(string))] // the decoder accepts no other key
		if !known {
			return fmt.Errorf("%s has no field %s", v.Type(), name)
		}
		if err := r.value(open(v.Field(i))); err != nil {
			return err
		}
	}
	return r.end()
}

// kind reads the value of an interface, which begins with the name of its type.
func (r *reader) kind(v reflect.Value) error {
	name := ""
	if err := r.value(reflect.ValueOf(&name).Elem()); err != nil {
		return err
	}
	kind, known := r.Kinds[name]
	if !known || !kind.AssignableTo(v.Type()) {
		return mismatch(v, name)
	}
	made := reflect.New(kind).Elem()
	if err := r.value(made); err != nil {
		return err
	}
	v.Set(made)
	return r.end()
}

// reference reads what a pointer, a map or a slice refers to, for the first time.
func (r *reader) reference(v reflect.Value) error {
	if !r.from.More() && v.Kind() == reflect.Slice {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		return r.end()
	}
	number := 0
	if err := r.value(reflect.ValueOf(&number).Elem()); err != nil {
		return err
	}
	var err error
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		made := reflect.New(v.Type()).Elem()
		made.Set(v)
		r.known[number] = made
		err = r.value(made.Elem())
	case reflect.Map:
		made := reflect.MakeMap(v.Type())
		v.Set(made)
		r.known[number] = made
		err = r.entries(made)
	default:
		err = r.list(v, number)
	}
	if err != nil {
		return err
	}
	return r.end()
}

func (r *reader) entries(into reflect.Value) error {
	if err := r.begin(); err != nil {
		return err
	}
	for r.from.More() {
		key, value := reflect.New(into.Type().Key()).Elem(), reflect.New(into.Type().Elem()).Elem()
		if err := r.value(key); err != nil {
			return err
		}
		if err := r.value(value); err != nil {
			return err
		}
		into.SetMapIndex(key, value)
	}
	return r.end()
}

// list reads a slice. Nothing refers to a slice from inside it.
func (r *reader) list(v reflect.Value, number int) error {
	if err := r.begin(); err != nil {
		return err
	}
	all := reflect.MakeSlice(v.Type(), 0, 0)
	for r.from.More() {
		one := reflect.New(v.Type().Elem()).Elem()
		if err := r.value(one); err != nil {
			return err
		}
		all = reflect.Append(all, one)
	}
	v.Set(all)
	r.known[number] = all
	return r.end()
}

// begin reads the beginning of a list.
func (r *reader) begin() error {
	token, err := r.from.Token()
	if err == nil && token != json.Delim('[') {
		err = fmt.Errorf("%v isn't the beginning of a list", token)
	}
	return err
}
